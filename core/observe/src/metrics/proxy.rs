//! Metrics of the gRPC proxy. As in etcd, they are 0 in all other processes.

use super::registrar::families;

families! {
    /// `etcd_grpc_proxy_*`.
    Proxy {
        /// Watchers of a gRPC proxy that share the watch of another one
        watchers_coalescing: gauge("etcd_grpc_proxy_watchers_coalescing_total");
        /// Events that a gRPC proxy has delivered without another watch on the cluster
        events_coalescing: counter("etcd_grpc_proxy_events_coalescing_total");
        /// Cached responses of a gRPC proxy
        cache_keys: gauge("etcd_grpc_proxy_cache_keys_total");
        /// Reads that a gRPC proxy has answered from its cache
        cache_hits: gauge("etcd_grpc_proxy_cache_hits_total");
        /// Serializable reads that a gRPC proxy has sent to the cluster
        cache_misses: gauge("etcd_grpc_proxy_cache_misses_total");
    }
}
