//! Fuzzes the parsers of certificates, keys, CA bundles and revocation lists with arbitrary bytes. They must
//! return a configuration, or an error that names the file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use stanchion_tls::{Acceptor, Connector, Settings};
use tempfile::TempDir;

/// Returns a directory with a valid certificate and key, so that the other files are parsed as well. The
/// curve is P-256, because others are slow in builds without optimization.
fn folder() -> &'static TempDir {
    static FOLDER: OnceLock<TempDir> = OnceLock::new();
    FOLDER.get_or_init(|| {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let certificate = include_bytes!("../../libs/tls/tests/certificates/p256-pkcs8.pem");
        let key = include_bytes!("../../libs/tls/tests/certificates/p256-pkcs8-key.pem");
        fs::write(folder.path().join("cert"), certificate).expect("a temporary file");
        fs::write(folder.path().join("key"), key).expect("a temporary file");
        folder
    })
}

pub(crate) fn run(bytes: &[u8]) {
    let folder = folder().path();
    // The file name contains the thread ID, because `cargo test` runs targets on several threads. Parallel
    // jobs of libFuzzer are processes.
    let file = folder.join(format!("{:?}", std::thread::current().id()));
    fs::write(&file, bytes).expect("a temporary file");
    let sound =
        Settings { cert_file: folder.join("cert"), key_file: folder.join("key"), ..Settings::default() };
    for settings in [
        Settings { cert_file: file.clone(), ..sound.clone() },
        Settings { key_file: file.clone(), ..sound.clone() },
        Settings { cert_file: file.clone(), key_file: file.clone(), ..sound.clone() },
        Settings { trusted_ca_file: file.clone(), ..sound.clone() },
        Settings { crl_file: file.clone(), ..sound },
    ] {
        check(Acceptor::new(settings, &["h2"]).map(drop), &file);
    }
    let trusting = Settings { trusted_ca_file: file.clone(), ..Settings::default() };
    check(Connector::new(trusting).map(drop), &file);
}

fn check(loaded: Result<(), impl std::error::Error>, file: &Path) {
    if let Err(error) = loaded {
        let name: PathBuf = file.into();
        assert!(error.to_string().contains(&name.display().to_string()), "{error} does not name its file");
    }
}
