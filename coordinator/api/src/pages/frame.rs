//! Common parts of all pages: header, navigation, style and scripts.

use axum::http::header;
use axum::response::{IntoResponse, Response};
use engine::access::Target;
use maud::{DOCTYPE, Markup, html};
use protocol::access::Role;

use super::actions;
use crate::Api;
use crate::errors::ApiError;

const STYLE: &str = concat!(include_str!("style.css"), include_str!("console.css"));
const SCRIPT: &str = include_str!("live.js");

/// The views in the navigation.
const VIEWS: [(&str, &str); 8] = [
    ("Overview", "/"),
    ("Workloads", "/ui/workloads"),
    ("Pools", "/ui/pools"),
    ("Clusters", "/ui/clusters"),
    ("Capacity", "/ui/capacity"),
    ("Usage", "/ui/usage"),
    ("Would it fit?", "/ui/fit"),
    ("Submit", SUBMIT),
];
const SUBMIT: &str = "/ui/submit";

/// Renders a page that is kept up to date. `view` is its entry in the navigation, and `events` the path of its stream.
pub fn page(api: &Api, (title, view): (&str, &str), events: &str, body: &Markup) -> Markup {
    framed(title, Some(events), Some((api, view)), body)
}

/// Responds with a view. An error takes the place of its content, so that its form can be corrected.
pub fn view(api: &Api, (title, view): (&str, &str), form: &Markup, content: Result<Markup, ApiError>) -> Response {
    let status = content.as_ref().err().map(|error| error.clone().into_response().status());
    let body = html! {
        h1 { (title) }
        (form)
        @match content {
            Ok(content) => { (content) }
            Err(error) => { p.problem role="alert" { (error) } }
        }
    };
    (status.unwrap_or_default(), respond(framed(&format!("{title} · Tidewater"), None, Some((api, view)), &body)))
        .into_response()
}

/// Renders a page that never changes, and has no user.
pub fn static_page(title: &str, body: &Markup) -> Markup {
    framed(title, None, None, body)
}

fn navigation(api: &Api, current: &str) -> Markup {
    let is_offered = |path: &str| path != SUBMIT || actions::may(api, Role::Submitter, Target::Shared);
    html! {
        nav aria-label="Views" {
            @for (name, path) in VIEWS.into_iter().filter(|(_, path)| is_offered(path)) {
                a href=(path) aria-current=[(path == current).then_some("page")] { (name) }
            }
        }
    }
}

fn framed(title: &str, events: Option<&str>, console: Option<(&Api, &str)>, body: &Markup) -> Markup {
    let user = console.and_then(|(api, _)| api.session()).map(|session| &session.caller.user.name);
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                link rel="icon" href="data:image/svg+xml,<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16'><path d='M0 9q4-5 8 0t8 0v7H0z' fill='%230e7c86'/></svg>";
                link rel="stylesheet" href="/style.css";
            }
            body data-events=[events] {
                a.skip href="#content" { "Skip to content" }
                header {
                    a.brand href="/" { (wave()) "Tidewater" }
                    @if let Some((api, view)) = console { (navigation(api, view)) }
                    @if let Some(user) = user {
                        form.user method="post" action="/auth/logout" { (user) " " button { "Sign out" } }
                    }
                    @if events.is_some() { span #live .live role="status" { "not live" } }
                }
                main #content { noscript { p.problem { "Actions and live updates need JavaScript." } } (body) }
                @if console.is_some() { (actions::dialog()) script type="module" src="/console.js" {} }
                @if events.is_some() { script src="/live.js" {} }
            }
        }
    }
}

fn wave() -> Markup {
    html! {
        svg viewBox="0 0 24 16" width="24" height="16" aria-hidden="true" {
            path d="M1 6q5.5-7 11 0t11 0M1 13q5.5-7 11 0t11 0" fill="none" stroke="currentColor" stroke-width="2" stroke-linecap="round" {}
        }
    }
}

/// Renders a time as a `time` element that shows the time of day in UTC.
pub fn time(at: protocol::ids::UnixMs) -> Markup {
    let whole = crate::format::timestamp(at);
    html! { time datetime=(whole) title=(whole) { (whole.get(11..19).unwrap_or(&whole)) } }
}

/// `/style.css`
pub async fn style() -> Response {
    asset("text/css; charset=utf-8", STYLE)
}

/// `/live.js`
pub async fn script() -> Response {
    asset("text/javascript; charset=utf-8", SCRIPT)
}

/// `/console.js`
pub async fn console_script() -> Response {
    asset("text/javascript; charset=utf-8", concat!(include_str!("console.js"), include_str!("log.js")))
}

fn asset(kind: &'static str, text: &'static str) -> Response {
    ([(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-cache")], text).into_response()
}

/// Returns a page as a response that may load nothing from other sites and must not be cached.
pub fn respond(page: Markup) -> Response {
    let policy = "default-src 'none'; style-src 'self' 'unsafe-inline'; script-src 'self'; connect-src 'self'; \
                  img-src data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, page.into_string()).into_response()
}
