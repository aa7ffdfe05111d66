//! Metrics of etcd whose values never change here. Dashboards may list them.

use prometheus::Result;

use super::registrar::Registrar;

/// Go version reported by the server, as printed by `--version`.
const GO_VERSION: &str = "none (Rust)";

pub(super) fn register(r: &Registrar<'_>) -> Result<()> {
    r.gauges("etcd_server_go_version", "Which Go version the server uses: none", &["server_go_version"])?
        .with_label_values(&[GO_VERSION])
        .set(1);
    for (name, help) in [
        ("etcd_debugging_store_expires_total", "Expired keys of the v2 store, always 0"),
        ("etcd_debugging_store_watch_requests_total", "Watch requests to the v2 store, always 0"),
    ] {
        r.counter(name, help)?;
    }
    r.gauge("etcd_debugging_store_watchers", "Watchers of the v2 store, always 0")?;
    Ok(())
}
