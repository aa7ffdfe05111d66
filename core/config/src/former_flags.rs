//! Table of the flags of etcd 3.4 to 3.6 that etcd 3.7 has renamed or removed.

use super::Kind::{Bool, Text, Uint, Word};
use super::{Flag, Section, Support, flag, present};

pub(super) const SECTION: Section = Section {
    title: "Flags of etcd 3.4 to 3.6",
    flags: &[
        promoted("experimental-backend-bbolt-freelist-type"),
        promoted("experimental-bootstrap-defrag-threshold-megabytes"),
        promoted("experimental-compact-hash-check-time"),
        promoted("experimental-compaction-batch-limit"),
        promoted("experimental-compaction-sleep-interval"),
        promoted("experimental-corrupt-check-time"),
        promoted("experimental-distributed-tracing-address"),
        promoted("experimental-distributed-tracing-instance-id"),
        promoted("experimental-distributed-tracing-sampling-rate"),
        promoted("experimental-distributed-tracing-service-name"),
        promoted("experimental-downgrade-check-time"),
        promoted("experimental-enable-distributed-tracing"),
        promoted("experimental-memory-mlock"),
        promoted("experimental-peer-skip-client-san-verification"),
        Flag {
            file_key: Some("experimental-snapshot-catch-up-entries"),
            ..promoted("experimental-snapshot-catchup-entries")
        },
        promoted("experimental-warning-apply-duration"),
        promoted("experimental-warning-unary-request-duration"),
        promoted("experimental-watch-progress-notify-interval"),
        gate("experimental-compact-hash-check-enabled", "false", "CompactHashCheck"),
        gate("experimental-enable-lease-checkpoint", "false", "LeaseCheckpoint"),
        gate("experimental-enable-lease-checkpoint-persist", "false", "LeaseCheckpointPersist"),
        gate("experimental-initial-corrupt-check", "false", "InitialCorruptCheck"),
        gate("experimental-stop-grpc-service-on-defrag", "false", "StopGRPCServiceOnDefrag"),
        gate("experimental-txn-mode-write-with-shared-buffer", "true", "TxnModeWriteWithSharedBuffer"),
        flag(
            "experimental-enable-v2v3",
            Text,
            "",
            "Prefix of an emulated v2 store. Refused with --enable-v2.",
        )
        .with(Support::NoEffect("the v2 API is off")),
        renamed("log-output", "log-outputs"),
        flag("debug", Bool, "false", "").with(Support::Implies("log-level", "debug")),
        flag("log-package-levels", Text, "", "Log levels of Go packages.")
            .with(Support::NoEffect("--log-level applies to all lines")),
        flag("next-cluster-version-compatible", Bool, "false", "Let etcd 3.4 join a cluster of 3.5.")
            .with(Support::NoEffect("this server works with etcd 3.5 in any case")),
        flag("discovery", Text, "", "URL for v2 discovery.").with(Support::OnlyWithData(
            "v2 discovery is not available; use --initial-cluster, --discovery-srv or --discovery-endpoints",
        )),
        flag("discovery-proxy", Text, "", "HTTP proxy for v2 discovery.")
            .with(Support::NoEffect("v2 discovery is not available")),
        flag("proxy", Word(&["off", "readonly", "on"]), "off", "Run the v2 proxy.").with(
            Support::OnlyWithData("the v2 proxy is not available; run `stanchion gateway start` instead"),
        ),
        of_v2_proxy("proxy-dial-timeout", "1000"),
        of_v2_proxy("proxy-failure-wait", "5000"),
        of_v2_proxy("proxy-read-timeout", "0"),
        of_v2_proxy("proxy-refresh-interval", "30000"),
        of_v2_proxy("proxy-write-timeout", "5000"),
    ],
};

/// Defines a flag that has lost its prefix `experimental-`.
const fn promoted(name: &'static str) -> Flag {
    renamed(name, name.split_at("experimental-".len()).1)
}

const fn renamed(name: &'static str, successor: &'static str) -> Flag {
    let Flag { kind, default, .. } = present(successor);
    flag(name, kind, default, "").with(Support::Renamed(successor))
}

const fn gate(name: &'static str, default: &'static str, gate: &'static str) -> Flag {
    flag(name, Bool, default, "").with(Support::Gate(gate))
}

const fn of_v2_proxy(name: &'static str, default: &'static str) -> Flag {
    flag(name, Uint(64), default, "Time (ms) for the v2 proxy.")
        .with(Support::NoEffect("the v2 proxy is not available"))
}
