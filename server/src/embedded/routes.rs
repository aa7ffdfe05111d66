//! HTTP routes of the embedding program on the client port.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use stanchion_client::Client;

use super::Error;
use crate::front::{Entrance, HttpAnswer, HttpRequest, HttpService, http_response};

/// First segments of the paths that the server answers itself.
const OF_SERVER: [&str; 11] =
    ["v2", "v3", "v3beta", "console", "config", "debug", "health", "livez", "readyz", "metrics", "version"];

/// A path with its handler.
#[derive(Clone)]
pub(super) struct Route {
    path: String,
    handler: Arc<dyn Fn(Request<Bytes>, Client) -> HttpAnswer + Send + Sync>,
}

impl Route {
    pub(super) fn new<Answer, Body>(
        path: String,
        handler: impl Fn(Request<Bytes>, Client) -> Answer + Send + Sync + 'static,
    ) -> Route
    where
        Answer: Future<Output = Response<Body>> + Send + 'static,
        Body: Into<Bytes>,
    {
        let handler = move |request, client| -> HttpAnswer {
            let answer = handler(request, client);
            Box::pin(
                async move { answer.await.map(|body| http_response(StatusCode::OK, "", body).into_body()) },
            )
        };
        Route { path, handler: Arc::new(handler) }
    }

    /// Refuses a path that no request has, or that hides a path of the server.
    fn check(&self) -> Result<(), Error> {
        let path = &self.path;
        let reason = match path.strip_prefix('/').and_then(|rest| rest.split('/').next()) {
            None => "must begin with /",
            Some(first) if first.is_empty() || OF_SERVER.contains(&first) => {
                "hides paths of the server; choose another first segment, such as /app/"
            }
            Some(_) if path.contains(['?', '#', ' ', '{', '*']) => {
                "must be a plain path; one that ends with / matches all paths below it"
            }
            Some(_) => return Ok(()),
        };
        Err(Error::Settings(format!("the route {path:?} {reason}")))
    }

    fn matches(&self, path: &str) -> bool {
        if self.path.ends_with('/') { path.starts_with(&self.path) } else { path == self.path }
    }
}

/// The routes of a member.
pub(super) struct Routes {
    routes: Vec<Route>,
    client: Client,
    body_bytes_max: usize,
}

impl Routes {
    pub(super) fn new(routes: Vec<Route>, client: Client, body_bytes_max: usize) -> Result<Routes, Error> {
        for (at, route) in routes.iter().enumerate() {
            route.check()?;
            if routes[..at].iter().any(|earlier| earlier.path == route.path) {
                return Err(Error::Settings(format!("the route {:?} has two handlers", route.path)));
            }
        }
        Ok(Routes { routes, client, body_bytes_max })
    }

    /// Returns the matching route with the longest path.
    fn find(&self, path: &str) -> Option<&Route> {
        self.routes.iter().filter(|route| route.matches(path)).max_by_key(|route| route.path.len())
    }
}

impl HttpService for Routes {
    fn serves(&self, path: &str) -> bool {
        self.find(path).is_some()
    }

    fn answer(&self, request: HttpRequest, _: Entrance) -> HttpAnswer {
        let refusal = |status, text: String| http_response(status, "text/plain; charset=utf-8", text);
        let Some(Route { handler, .. }) = self.find(request.uri().path()).cloned() else {
            return Box::pin(ready(refusal(StatusCode::NOT_FOUND, "404 page not found\n".to_owned())));
        };
        let (client, limit) = (self.client.clone(), self.body_bytes_max);
        Box::pin(async move {
            let (head, body) = request.into_parts();
            match Limited::new(body, limit).collect().await {
                Ok(body) => handler(Request::from_parts(head, body.to_bytes()), client).await,
                Err(error) if error.is::<LengthLimitError>() => {
                    refusal(StatusCode::PAYLOAD_TOO_LARGE, format!("the body is longer than {limit} bytes\n"))
                }
                Err(error) => refusal(StatusCode::BAD_REQUEST, format!("the body cannot be read: {error}\n")),
            }
        })
    }
}
