//! `/ui/submit`: submits a manifest, as `tidewater submit -f` does.

use axum::response::Response;
use maud::html;

use super::{forms, frame};
use crate::Api;

const EXAMPLE: &str = "\
apiVersion: tidewater.dev/v1
kind: Workload
metadata:
  generateName: hello-
spec:
  batch:
    image: python:3.12
    command: [python3, -c, \"print('hello')\"]
    groups:
    - {count: 1, cpu: 1, memory: 1Gi, gpus: 1}
";

pub async fn get(api: Api) -> Response {
    let form = html! {
        p.lead { "A Workload, or a Job, RayJob or any other kind that Tidewater serves, as YAML or JSON." }
        form.submit data-submit=(crate::ROOT) {
            label { "Namespace" input name="namespace" value=(forms::own_namespace(&api)) pattern="[a-z0-9][\\-a-z0-9]*" title="Lower-case letters, digits and hyphens" required; }
            label { "Manifest" textarea name="manifest" rows="20" spellcheck="false" autocapitalize="off" required { (EXAMPLE) } }
            p.problem role="alert" {}
            // Enter in a field presses the first button. The script enables both.
            div.actions { button name="check" disabled { "Only check it" } button.primary disabled { "Submit" } }
            div role="status" {}
        }
    };
    frame::view(&api, ("Submit", "/ui/submit"), &form, Ok(html! {}))
}
