//! HTTP services of other crates on the client port.

use std::sync::Arc;

use http::{Response, Uri};
use stanchion_front::{Entrance, EventLoops, HttpAnswer, HttpRequest, HttpService, Limits, Offer};
use tonic::body::Body;

use crate::start_with_services;

/// Answers with the path of the request.
struct Echo;

impl HttpService for Echo {
    fn serves(&self, path: &str) -> bool {
        path.starts_with("/echo/")
    }

    fn forwards(&self, request: &HttpRequest) -> Option<Uri> {
        (request.uri().path() == "/echo/version").then(|| Uri::from_static("/version"))
    }

    fn answer(&self, request: HttpRequest, _: Entrance) -> HttpAnswer {
        let path = request.uri().path().to_owned();
        Box::pin(async { Response::new(Body::new(path)) })
    }
}

#[tokio::test]
async fn a_service_gets_the_paths_that_it_serves_without_changes() {
    let services: Vec<Arc<dyn HttpService>> = vec![Arc::new(Echo)];
    let limits = Limits { host_whitelist: vec!["a".into()], ..Limits::default() };
    let server = start_with_services(Offer::Everything, EventLoops::here(), limits, services).await;
    assert_eq!(server.http("GET", "/echo/a%2Fb//c", "").await, (200, "/echo/a%2Fb//c".into()));
    assert_eq!(server.http("GET", "/echo", "").await.0, 404);
    assert_eq!(server.http("GET", "/version", "").await.0, 200);
}

#[tokio::test]
async fn a_service_forwards_a_request_to_another_path() {
    let services: Vec<Arc<dyn HttpService>> = vec![Arc::new(Echo)];
    let server =
        start_with_services(Offer::Everything, EventLoops::here(), Limits::default(), services).await;
    assert_eq!(server.http("GET", "/echo/version", "").await, server.http("GET", "/version", "").await);
}

#[tokio::test]
async fn the_rules_for_hosts_apply_to_services() {
    let services: Vec<Arc<dyn HttpService>> = vec![Arc::new(Echo)];
    let limits = Limits { host_whitelist: vec!["other".into()], ..Limits::default() };
    let server = start_with_services(Offer::Everything, EventLoops::here(), limits, services).await;
    assert_eq!(server.http("GET", "/echo/a", "").await.0, 421);
}
