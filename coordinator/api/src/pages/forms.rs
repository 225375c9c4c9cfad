//! Filters and links of views. They only use the URL, so that every state of a view can be shared.

use maud::{Markup, html};

use crate::Api;
use crate::params::Params;

/// Returns the namespace that forms suggest.
pub fn own_namespace(api: &Api) -> String {
    let first = api.tenant().and_then(|tenant| tenant.rights.namespaces()?.pop_first());
    first.map_or("default".into(), |namespace| namespace.to_string())
}

/// Renders a form that reloads its view with other parameters.
pub fn filters(button: &str, fields: &Markup) -> Markup {
    html! { form.filters method="get" { (fields) button.primary { (button) } } }
}

/// Renders a text field. `example` is shown while it is empty.
pub fn text(params: &Params, name: &str, label: &str, example: &str) -> Markup {
    html! {
        label { (label) input name=(name) value=[params.text(name)] placeholder=(example) autocomplete="off" autocapitalize="off"; }
    }
}

/// Renders a field that needs a positive whole number.
pub fn count(params: &Params, name: &str, label: &str, default: &str) -> Markup {
    html! { label { (label) input type="number" name=(name) value=(params.text(name).unwrap_or(default)) min="1" required; } }
}

/// Renders a choice among values with their labels. The first is the default, and a value from the URL is added.
pub fn choice<'a>(
    params: &'a Params,
    name: &str,
    label: &str,
    options: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Markup {
    let mut options: Vec<_> = options.into_iter().collect();
    let chosen = params.text(name);
    options.extend(chosen.filter(|chosen| options.iter().all(|(value, _)| value != chosen)).map(|own| (own, own)));
    html! {
        label { (label) select name=(name) { @for (value, text) in options { option value=(value) selected[chosen == Some(value)] { (text) } } } }
    }
}

/// Renders the links to the first and the next page. The parameter `after` has the end of the previous one.
pub fn pages(params: &Params, path: &str, last: Option<String>) -> Markup {
    html! {
        p.note.pages {
            @if params.text("after").is_some() { a href=(params.with("after", "").link(path)) { "First page" } }
            @if let Some(last) = last { a rel="next" href=(params.with("after", last).link(path)) { "Next page" } }
        }
    }
}

/// Renders the links to a view's data at a route of the API.
pub fn exports(params: &Params, path: &str) -> Markup {
    html! {
        p.note.pages {
            a href=(params.with("format", "csv").link(path)) { "Export CSV" }
            a href=(params.link(path)) { "JSON" }
        }
    }
}

/// Renders a table that scrolls sideways on a narrow screen. Headers that begin with `#` are those of numbers.
pub fn table(label: &str, headers: &[&str], rows: &Markup) -> Markup {
    html! {
        div.scroll role="region" aria-label=(label) tabindex="0" {
            table {
                thead { tr { @for header in headers { th.num[header.starts_with('#')] scope="col" { (header.trim_start_matches('#')) } } } }
                tbody { (rows) }
            }
        }
    }
}

/// Formats an amount for people, or says that it is unknown.
pub fn amount(value: impl Into<Option<f64>>) -> String {
    match value.into() {
        None => "unknown".into(),
        Some(value) if value >= 100.0 || value.fract() == 0.0 => crate::format::number(value.round() as u64),
        Some(value) if value >= 1.0 => format!("{value:.1}"),
        Some(value) => format!("{value:.2}"),
    }
}
