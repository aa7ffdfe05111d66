//! Verifies certificate chains. Each line of the standard input is one request:
//!
//! ```text
//! server|client HOST|- TIME BUNDLE CHAIN
//! ```
//!
//! TIME is in seconds since 1970. BUNDLE and CHAIN are PEM files: trusted certificates, and those that a server or client
//! shows, its own first. The answer is a line `accepted`, or `refused: ` with the reason.

use std::error::Error;
use std::fs;
use std::io::{self, Write as _};
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use stanchion_tls::{Role, Trust};

fn main() -> Result<(), Box<dyn Error>> {
    let mut answers = io::stdout().lock();
    for line in io::stdin().lines() {
        match verify(&line?) {
            Ok(()) => writeln!(answers, "accepted")?,
            Err(reason) => writeln!(answers, "refused: {reason}")?,
        }
        answers.flush()?;
    }
    Ok(())
}

fn verify(request: &str) -> Result<(), Box<dyn Error>> {
    let fields: Vec<&str> = request.split(' ').collect();
    let [role, host, time, bundle, chain] = fields[..] else { return Err("five fields are needed".into()) };
    let role = match role {
        "server" => Role::Server,
        "client" => Role::Client,
        _ => return Err("the role is server or client".into()),
    };
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(time.parse()?);
    let chain: Vec<CertificateDer<'_>> = CertificateDer::pem_file_iter(chain)?.collect::<Result<_, _>>()?;
    let trust = Trust::from_pem(&fs::read(bundle)?)?;
    Ok(trust.verify(&chain, role, Some(host).filter(|host| *host != "-"), now)?)
}
