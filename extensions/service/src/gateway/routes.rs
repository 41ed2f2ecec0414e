//! [`Routes`]: the routes of the gateway, combined with the service's own routes.

use std::io;

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, RawPathParams, Request};
use axum::http::header::ALLOW;
use axum::http::request::Parts;
use axum::http::{Extensions, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn, map_response};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate::client::Permission;
use quorate_net::internal::ResponseBudget;

use super::error::GatewayError;
use super::{http_port, response};

pub(super) const COMMANDS: &str = "/v1/commands";
pub(super) const QUERIES: &str = "/v1/queries";
pub(super) const CHANGES: &str = "/v1/changes";

/// The response to a command or a query.
pub(super) type Handled = Result<Response, GatewayError>;

/// Executes the commands and the queries of a service.
pub(super) trait RequestHandler: Send + Sync {
    fn command<'a>(&'a self, head: &'a Parts, body: Bytes) -> BoxFuture<'a, Handled>;

    fn query<'a>(&'a self, head: &'a Parts, body: Bytes) -> BoxFuture<'a, Handled>;
}

/// The routes of a gateway.
pub(crate) struct Routes {
    /// The handler of [`COMMANDS`] and [`QUERIES`], which a table lacks. It is not in `router`,
    /// which clones and boxes its layers for each request.
    pub(super) requests: Option<Box<dyn RequestHandler>>,
    /// The routes of all other paths.
    pub(super) router: Router,
}

impl Routes {
    /// Passes a request to its route. `extend` adds the extensions that `router` needs.
    pub(super) async fn call(
        &self,
        mut head: Parts,
        body: Bytes,
        extend: impl FnOnce(&mut Extensions),
    ) -> Response {
        let handled = match (&self.requests, head.uri.path()) {
            (Some(_), COMMANDS | QUERIES) if head.method != Method::POST => {
                return ([(ALLOW, "POST")], wrong_method(&head.method)).into_response();
            }
            (Some(requests), COMMANDS) => requests.command(&head, body),
            (Some(requests), QUERIES) => requests.query(&head, body),
            _ => {
                extend(&mut head.extensions);
                let request = Request::from_parts(head, body.into());
                return Box::pin(http_port::call(self.router.clone(), request)).await;
            }
        };
        handled.await.into_response()
    }
}

/// Marks the response of one of the service's own routes, as opposed to that of its fallback.
#[derive(Clone)]
struct Routed;

/// Returns the permission that a request needs.
pub(super) fn required_permission(request: &Request) -> Permission {
    if matches!(*request.method(), Method::GET | Method::HEAD) || request.uri().path() == QUERIES {
        Permission::Read
    } else {
        Permission::Write
    }
}

/// Returns the routes `built_in`, which pass all other paths to `own`. `Router::merge` would panic
/// if a path were in both.
pub(super) fn combine(
    built_in: Routes,
    mut own: Router,
    responses: ResponseBudget,
) -> io::Result<Routes> {
    if own.has_routes() {
        let mut paths = [COMMANDS, QUERIES, CHANGES].into_iter();
        if let Some(path) = paths.find(|path| has_path(&own, path)) {
            let problem = format!(
                "a route of the service has the path {path}, which belongs to the gateway; choose another path"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, problem));
        }
        own = own.route_layer(map_response(async |mut response: Response| {
            response.extensions_mut().insert(Routed);
            response
        }));
    }
    let router = built_in
        .router
        .method_not_allowed_fallback(async |method: Method| wrong_method(&method))
        .fallback(move |request| call_own(own, request, responses))
        // The gateway has limited the body already. A route may set a lower limit.
        .layer(DefaultBodyLimit::disable());
    Ok(Routes { router, ..built_in })
}

/// Returns whether `routes` has exactly `path`. A pattern such as `/{bucket}/{key}` does not count.
///
/// A `Router` cannot list its paths. So this function sends it a request, which layers answer in
/// place of the handlers.
fn has_path(routes: &Router, path: &'static str) -> bool {
    let no_match = async |_: Request, _: Next| StatusCode::NOT_FOUND;
    let on_match = async |parameters: RawPathParams, _: Request, _: Next| {
        if parameters.iter().next().is_none() {
            StatusCode::OK
        } else {
            StatusCode::NOT_FOUND
        }
    };
    let probe = routes
        .clone()
        .layer(from_fn(no_match))
        .route_layer(from_fn(on_match));
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = Uri::from_static(path);
    let response = http_port::call(probe, request).now_or_never();
    response.is_some_and(|response| response.status() == StatusCode::OK)
}

/// Passes a request to the service's own routes, and reserves budget for the response.
async fn call_own(own: Router, request: Request, responses: ResponseBudget) -> Response {
    let may_write = required_permission(&request) > Permission::Read;
    let response = http_port::call(own, request).await;
    if response.status() == StatusCode::NOT_FOUND
        && response.extensions().get::<Routed>().is_none()
        && axum::body::HttpBody::is_end_stream(response.body())
    {
        return GatewayError::new(StatusCode::NOT_FOUND, "no_route", "no route has this path")
            .with_remedy(format!(
                "use POST {COMMANDS}, POST {QUERIES} or GET {CHANGES}"
            ))
            .into_response();
    }
    let status = response.status();
    match response::reserve_body(response, &responses) {
        Ok(response) => response,
        Err(busy) if may_write => response::without_response(status, None, &busy),
        Err(busy) => busy.into_response(),
    }
}

fn wrong_method(method: &Method) -> GatewayError {
    let cause = format!("this path does not take the method {method}");
    GatewayError::new(StatusCode::METHOD_NOT_ALLOWED, "wrong_method", cause)
        .with_remedy("use the method in the header Allow")
}
