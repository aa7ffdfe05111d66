//! Tests that every flag works, is rejected, or logs why it has no effect.

use std::path::Path;

use super::flags::{self, Flag, Kind, Support};
use super::{Command, InvalidConfig, Notice, load};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The flag changes the configuration.
    Works,
    Refused,
    Warned,
    Nothing,
}

/// Returns a valid value that differs from the flag's default.
fn sample(flag: &Flag) -> String {
    let named = match flag.name {
        "auto-compaction-mode" => "revision",
        "auto-compaction-retention" => "7",
        "cors" => "http://a:1",
        "initial-cluster" => "default=http://localhost:2380,b=http://b:1",
        "log-format" => "console",
        "log-level" => "debug",
        "log-outputs" | "log-output" => "stdout",
        "logger" => "capnslog",
        "log-rotation-config-json" => r#"{"maxsize": 1}"#,
        "max-concurrent-streams" => "100",
        "metrics" => "extensive",
        "cipher-suites" => "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        "tls-min-version" => "TLS1.3",
        "tls-max-version" => "TLS1.2",
        "v2-deprecation" => "write-only-drop-data",
        _ => "",
    };
    if !named.is_empty() {
        return named.to_owned();
    }
    match flag.kind {
        Kind::Bool => (flag.default != "true").to_string(),
        Kind::Uint(_) | Kind::Size { is_signed: false } => {
            (flag.default.parse::<u64>().unwrap() + 1).to_string()
        }
        Kind::Int | Kind::Size { is_signed: true } => "7".to_owned(),
        Kind::Duration | Kind::Period => "17s".to_owned(),
        Kind::Text | Kind::List => "x".to_owned(),
        Kind::Word(words) => (*words.iter().find(|word| **word != flag.default).unwrap()).to_owned(),
        Kind::Urls => "http://127.0.0.1:7".to_owned(),
        Kind::Gates => "AllAlpha=true".to_owned(),
    }
}

/// Returns other flags that this flag requires.
fn companions(flag: &Flag) -> &'static [&'static str] {
    match flag.name.trim_start_matches("experimental-") {
        "enable-lease-checkpoint-persist" => &["--feature-gates=LeaseCheckpoint=true"],
        "enable-log-rotation" => &["--log-outputs=x.log"],
        "log-rotation-config-json" => &["--log-outputs=x.log", "--enable-log-rotation"],
        name if name.starts_with("distributed-tracing-") => &["--enable-distributed-tracing"],
        "listen-client-urls" => &["--advertise-client-urls=http://127.0.0.1:7"],
        "auto-compaction-mode" => &["--auto-compaction-retention=7"],
        "console-writes" => &["--enable-console"],
        "discovery-srv" | "discovery-srv-name" | "discovery-fallback" => &[],
        name if name.starts_with("audit-log-") => &["--audit-log=stderr"],
        "backup-retention" | "backup-key-file" | "backup-credentials-file" => &["--backup-to=/backup"],
        name if name.starts_with("discovery-") => {
            &["--discovery-endpoints=http://a:1", "--discovery-token=t", "--discovery-user=u"]
        }
        _ => &[],
    }
}

fn serve(args: &[String]) -> Result<(String, Vec<Notice>), InvalidConfig> {
    match load(args, &[])? {
        Command::Serve { config, notices } => Ok((format!("{config:?}"), notices)),
        Command::Print(text) => panic!("{text}"),
    }
}

fn outcome(flag: &Flag) -> Outcome {
    let mut args: Vec<String> = companions(flag).iter().map(ToString::to_string).collect();
    let (before, _) = serve(&args).unwrap();
    args.push(format!("--{}={}", flag.name, sample(flag)));
    match serve(&args) {
        Err(refusal) => {
            let names_it = refusal.to_string().contains(flag.name);
            assert!(names_it && refusal.exit_code == 1, "{args:?}: {refusal}");
            Outcome::Refused
        }
        Ok((after, _)) if after != before => Outcome::Works,
        Ok((_, notices))
            if notices.iter().any(|notice| notice.warning && notice.message.contains(flag.name)) =>
        {
            Outcome::Warned
        }
        Ok(_) => Outcome::Nothing,
    }
}

#[test]
fn each_flag_works_is_refused_or_says_why_not() {
    for flag in flags::all() {
        let support = match flag.support {
            Support::Renamed(successor) => flags::find(successor).unwrap().support,
            support => support,
        };
        let expected = match (flag.name, support) {
            // These flags select another source or end the process.
            ("config-file" | "version", _) => continue,
            // The sample is not a file. The tests of `auto_join` read one.
            ("initial-cluster-file", _) => Outcome::Refused,
            (_, Support::NoEffect(_)) => Outcome::Warned,
            (_, Support::OnlyWithData(_)) => Outcome::Refused,
            (_, Support::Full | Support::Renamed(_) | Support::Gate(_) | Support::Implies(..)) => {
                Outcome::Works
            }
        };
        assert_eq!(outcome(flag), expected, "--{}", flag.name);
    }
}

/// A configuration field without a reader means that its flag has no effect.
#[test]
fn each_field_of_the_configuration_is_read_by_the_server() {
    /// Collects all Rust code below `dir`, except the log line that lists the configuration.
    fn collect(dir: &Path, code: &mut String) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.ends_with("src/announce.rs") {
                continue;
            }
            if path.is_dir() {
                collect(&path, code);
            } else {
                code.push_str(&std::fs::read_to_string(&path).unwrap());
            }
        }
    }
    let mut code = String::new();
    for reader in ["../../server/src", "../startup/src", "../discovery/src"] {
        collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join(reader), &mut code);
    }
    let source = include_str!("typed.rs");
    let fields = source.split("pub struct Config {").nth(1).unwrap().split("\n}").next().unwrap();
    let fields = fields.lines().filter_map(|line| line.trim().strip_prefix("pub ")?.split(':').next());
    let mut count = 0;
    for field in fields {
        count += 1;
        // Listeners always set this option, as in Go.
        if field != "socket_reuse_address" {
            assert!(code.contains(&format!(".{field}")), "nothing reads Config::{field}");
        }
    }
    assert!(count > 50, "{count} fields found");
}
