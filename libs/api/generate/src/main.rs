//! Generates `src/generated/` of `stanchion-api` from its `proto/`: messages, gRPC stubs and the JSON mapping.
//!
//! Run it after each change of a `.proto` file: `cargo run --manifest-path libs/api/generate/Cargo.toml`. `protox` parses the
//! files, so no `protoc` is needed.

use std::error::Error;
use std::path::Path;

const FILES: &[&str] = &[
    "authpb/auth.proto",
    "etcdserverpb/auth.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/header.proto",
    "etcdserverpb/kv.proto",
    "etcdserverpb/lease.proto",
    "etcdserverpb/maintenance.proto",
    "etcdserverpb/metadata.proto",
    "etcdserverpb/raft_internal.proto",
    "etcdserverpb/watch.proto",
    "leasepb/lease.proto",
    "membershippb/membership.proto",
    "mvccpb/kv.proto",
    "v3electionpb/election.proto",
    "v3lockpb/lock.proto",
    "versionpb/version.proto",
];

/// Messages with passwords or tokens. `src/secrets.rs` formats them for debugging.
const SECRET: &[&str] = &[
    ".authpb.User",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".etcdserverpb.InternalAuthenticateRequest",
];

/// Compiles the gRPC stubs only with the crate's feature of that name.
const GRPC: &str = "#[cfg(feature = \"grpc\")]";

fn main() -> Result<(), Box<dyn Error>> {
    let api = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let out = api.join("src/generated");
    let mut files = protox::compile(FILES, [api.join("proto")])?;
    // The options of `versionpb` speak to readers of the files; no code comes of them.
    files.file.retain(|f| !matches!(f.package(), "google.protobuf" | "versionpb"));

    let mut messages = prost_build::Config::new();
    // Keys and values stay slices of the message that they came in.
    messages.bytes(["."]);
    messages.skip_debug(SECRET);
    json::build(&files, &out)?;
    tonic_prost_build::configure()
        .out_dir(&out)
        .bytes(".")
        .client_mod_attribute(".", GRPC)
        .server_mod_attribute(".", GRPC)
        .compile_fds_with_config(files, messages)?;
    Ok(())
}

mod json {
    //! pbjson's mapping, bent to the gateway's rules where they differ.

    use std::error::Error;
    use std::path::Path;

    use prost::Message as _;
    use protox::prost_reflect::prost_types::FileDescriptorSet;

    pub(super) fn build(files: &FileDescriptorSet, out: &Path) -> Result<(), Box<dyn Error>> {
        pbjson_build::Builder::new()
            .register_descriptors(&files.encode_to_vec())?
            .out_dir(out)
            .preserve_proto_field_names()
            .ignore_unknown_fields()
            .build(&["."])?;
        for entry in std::fs::read_dir(out)? {
            let path = entry?.path();
            if path.to_string_lossy().ends_with(".serde.rs") {
                let text = std::fs::read_to_string(&path)?;
                std::fs::write(&path, bend(&text))?;
            }
        }
        Ok(())
    }

    /// Makes `null` mean "unset", integers accept integral floats, bytes accept the forms of Go's base64 and enums accept
    /// unknown values.
    /// The types that take over are in `src/json.rs`.
    fn bend(generated: &str) -> String {
        let nullable = generated
            .replace("Some(map_.next_value()?)", "map_.next_value()?")
            .replace("::pbjson::private::NumberDeserialize<_>", "crate::json::Integer<_>")
            .replace("::pbjson::private::BytesDeserialize<_>", "crate::json::Base64<_>")
            .replace("pbjson::private::base64::encode", "crate::json::to_base64");
        let nullable = rewrite(&nullable, "Some(map_.next_value::<", ">()?.0)", |ty| {
            format!("map_.next_value::<::std::option::Option<{ty}>>()?.map(|x| x.0)")
        });
        let open = rewrite(&nullable, "Some(map_.next_value::<", ">()? as i32)", |ty| {
            format!(
                "map_.next_value::<::std::option::Option<crate::json::OpenEnum<{ty}>>>()?.and_then(|x| x.0)"
            )
        });
        let several = rewrite(
            &open,
            "Some(map_.next_value::<Vec<",
            ">>()?.into_iter().map(|x| x as i32).collect())",
            |ty| {
                format!(
                    "map_.next_value::<::std::option::Option<Vec<crate::json::OpenEnum<{ty}>>>>()?\
                     .map(|all| all.into_iter().filter_map(|x| x.0).collect())"
                )
            },
        );
        assert!(
            !several.contains("x as i32") && !several.contains("NumberDeserialize"),
            "pbjson's output has changed its form: the JSON rules no longer apply to it"
        );
        several
    }

    /// Replaces each `<head>…<tail>` that lies within one line by `with(…)`.
    fn rewrite(text: &str, head: &str, tail: &str, with: impl Fn(&str) -> String) -> String {
        let mut out = String::with_capacity(text.len());
        for line in text.split_inclusive('\n') {
            match line.split_once(head) {
                Some((before, rest)) if rest.contains(tail) => {
                    let (inner, after) = rest.split_once(tail).unwrap_or((rest, ""));
                    out.push_str(before);
                    out.push_str(&with(inner));
                    out.push_str(after);
                }
                _ => out.push_str(line),
            }
        }
        out
    }
}
