//! Shows a browser the errors of the console's paths as pages.

use axum::extract::Request;
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use maud::html;
use protocol::api::Status;

use super::frame;
use crate::sign_in::web::is_for_page;

/// Replaces a `Status` with a page that has its message.
pub(crate) async fn show_errors(request: Request, next: Next) -> Response {
    let (head, body) = request.into_parts();
    let is_view = matches!(head.uri.path().split('/').nth(1), Some("" | "ui" | "workloads")) && is_for_page(&head);
    let response = next.run(Request::from_parts(head, body)).await;
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    if !is_view || !is_json || response.status().is_success() {
        return response;
    }
    let code = response.status();
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap_or_default();
    let message = serde_json::from_slice::<Status>(&body).map(|status| status.message).unwrap_or_default();
    let title = code.canonical_reason().unwrap_or_default();
    let page =
        html! { h1 { (title) } p.problem role="alert" { (message) } p { a href="/ui/workloads" { "All workloads" } } };
    (code, frame::respond(frame::static_page(&format!("{title} · Tidewater"), &page))).into_response()
}
