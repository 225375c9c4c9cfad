//! The web console. The server renders every view, so each has its own URL and can be read without scripts. Scripts
//! update the dashboard and the page of a workload by server-sent events, and send `actions` to the API's own routes.

mod actions;
mod capacity;
mod cells;
mod chart;
mod clusters;
mod dashboard;
mod errors;
mod events;
mod fit;
mod forms;
pub(crate) mod frame;
mod gpus;
mod list;
mod log;
mod model;
mod pools;
mod queue;
mod search;
mod submit;
mod tasks;
mod usage;
mod workload;

use protocol::access::Role::{Submitter, Viewer};

use crate::routes::{Needs, Routes};

pub(crate) use errors::show_errors;
pub use events::PageCache;

/// Returns the routes of the pages.
pub(crate) fn routes(routes: Routes) -> Routes {
    let (page, viewer) = (("get", "pages"), Needs::Somewhere(Viewer));
    routes
        .on("GET /", page, viewer, dashboard::get)
        .on("GET /workloads/{namespace}/{name}", ("get", "workloads"), Needs::InNamespace(Viewer), workload::get)
        .on("GET /ui/logs/{namespace}/{name}", ("get", "workloads"), Needs::InNamespace(Viewer), log::get)
        .on("GET /ui/tasks/{namespace}/{name}", ("get", "workloads"), Needs::InNamespace(Viewer), tasks::get)
        .on("GET /ui/workloads", page, viewer, list::get)
        .on("GET /ui/pools", page, viewer, pools::get)
        .on("GET /ui/clusters", page, viewer, clusters::list)
        .on("GET /ui/clusters/{name}", ("list", "nodes"), viewer, clusters::get)
        .on("GET /ui/capacity", page, viewer, capacity::get)
        .on("GET /ui/usage", page, viewer, usage::get)
        .on("GET /ui/fit", page, viewer, fit::get)
        .on("GET /ui/submit", page, Needs::Somewhere(Submitter), submit::get)
        .on("GET /events", ("watch", "pages"), viewer, events::get)
        .on("GET /live.js", ("get", "scripts"), Needs::SignIn, frame::script)
        .on("GET /console.js", ("get", "scripts"), Needs::SignIn, frame::console_script)
        // The sign-in pages need it.
        .on("GET /style.css", ("get", "styles"), Needs::Nothing, frame::style)
}
