//! Charts as SVG that stretches to any width. Their text is HTML, so that it keeps its size. Lines differ by their
//! dashes and bars by their order, so no chart depends on colour.

use std::fmt::Write;

use maud::{Markup, html};

use super::forms::amount;

/// The height of the coordinate system.
const HEIGHT: f64 = 100.0;

/// A named row of values, one for each step.
pub struct Series<'a> {
    pub name: &'a str,
    /// Its class in the style.
    pub class: &'a str,
    pub values: Vec<Option<f64>>,
}

/// Returns a path that has a level for each known step, and is interrupted at the others.
fn steps(values: &[Option<f64>], max: f64) -> String {
    let mut path = String::new();
    let mut level = None;
    for (x, value) in values.iter().enumerate() {
        let y = value.map(|value| (HEIGHT - value / max * HEIGHT).round());
        let _ = match (level, y) {
            (None, Some(y)) => write!(path, "M{x} {y}h1"),
            (Some(_), Some(y)) => write!(path, "V{y}h1"),
            (_, None) => Ok(()),
        };
        level = y;
    }
    path
}

/// Returns the end of an axis: 1, 2 or 4 times a power of ten, or such a multiple of 6 or 8, so that its half is round too.
fn axis_end(max: f64) -> f64 {
    let unit = 10f64.powf(max.max(0.01).log10().floor());
    [1.0, 2.0, 4.0, 6.0, 8.0].map(|factor| factor * unit).into_iter().find(|end| *end >= max).unwrap_or(10.0 * unit)
}

fn canvas(label: &str, steps: usize, shapes: &Markup) -> Markup {
    html! { svg viewBox={ "0 0 " (steps.max(1)) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(label) { (shapes) } }
}

fn figure(title: &str, times: &[String; 2], series: &[Series<'_>], max: f64, shapes: &Markup) -> Markup {
    let steps = series.first().map_or(0, |first| first.values.len());
    html! {
        figure.chart {
            figcaption {
                b { (title) }
                @for one in series { span.key { svg viewBox="0 0 20 8" aria-hidden="true" { path class=(one.class) d="M0 4h20" {} } (one.name) } }
            }
            div.y aria-hidden="true" { span { (amount(max)) } span { (amount(max / 2.0)) } span { "0" } }
            (canvas(title, steps, shapes))
            div.x { @for time in times { span { (time) } } }
        }
    }
}

/// Renders lines between two times.
pub fn lines(title: &str, times: &[String; 2], series: &[Series<'_>]) -> Markup {
    let max = axis_end(series.iter().flat_map(|one| &one.values).flatten().copied().fold(1.0, f64::max));
    figure(
        title,
        times,
        series,
        max,
        &html! { @for one in series { path class=(one.class) d=(steps(&one.values, max)) {} } },
    )
}

/// Renders stacked bars, each with the label of its step as a tooltip.
pub fn bars(title: &str, labels: &[String], series: &[Series<'_>]) -> Markup {
    let below = |step: usize, count: usize| series[..count].iter().filter_map(|one| one.values[step]).sum::<f64>();
    let max = axis_end((0..labels.len()).map(|step| below(step, series.len())).fold(0.0, f64::max));
    let shapes = html! {
        @for (step, label) in labels.iter().enumerate() {
            @for (index, one) in series.iter().enumerate() {
                @if let Some(value) = one.values[step].filter(|value| *value > 0.0) {
                    @let top = HEIGHT - below(step, index + 1) / max * HEIGHT;
                    rect class=(one.class) x={ (step) ".1" } width="0.8" y=(format!("{top:.1}")) height=(format!("{:.1}", value / max * HEIGHT)) {
                        title { (label) ": " (amount(value)) " " (one.name) }
                    }
                }
            }
        }
    };
    figure(
        title,
        &[labels.first(), labels.last()].map(|label| label.cloned().unwrap_or_default()),
        series,
        max,
        &shapes,
    )
}

/// Renders one small line from 0 to `max`.
pub fn sparkline(label: &str, values: &[Option<f64>], max: f64) -> Markup {
    html! { span.sparkline { (canvas(label, values.len(), &html! { path.held d=(steps(values, max.max(1.0))) {} })) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_steps_interrupt_a_line() {
        assert_eq!(steps(&[Some(0.0), Some(5.0), None, Some(10.0)], 10.0), "M0 100h1V50h1M3 0h1");
    }
}
