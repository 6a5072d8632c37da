//! Answers each request with a service of its own, which knows the caller.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use axum::http::Request;
use lineate_service::App;
use tonic::{body::Body, server::NamedService};
use tower::Service;

/// A service that is created for each request. That costs no more than a clone.
pub(crate) struct PerCaller<S> {
    /// For requests that were not admitted.
    unadmitted: App,
    service: Arc<dyn Fn(App) -> S + Send + Sync>,
}

impl<S> PerCaller<S> {
    /// `service` makes a service with the app of a request.
    pub(crate) fn new(app: &App, service: impl Fn(App) -> S + Send + Sync + 'static) -> Self {
        Self { unadmitted: app.clone(), service: Arc::new(service) }
    }
}

impl<S> Clone for PerCaller<S> {
    fn clone(&self) -> Self {
        Self { unadmitted: self.unadmitted.clone(), service: self.service.clone() }
    }
}

impl<S: Service<Request<Body>>> Service<Request<Body>> for PerCaller<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        // Those that tonic generates are always ready.
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let app = request.extensions().get::<App>().unwrap_or(&self.unadmitted).clone();
        (self.service)(app).call(request)
    }
}

impl<S: NamedService> NamedService for PerCaller<S> {
    const NAME: &'static str = S::NAME;
}
