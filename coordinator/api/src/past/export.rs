//! Answers as JSON or CSV.

use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use protocol::api::history::Gap;
use serde::Serialize;

use crate::errors::ApiError;
use crate::params::Params;

/// The parameter `format`.
#[derive(Clone, Copy)]
pub(super) enum Format {
    Json,
    Csv,
}

impl Format {
    pub(super) fn of(params: &Params) -> Result<Self, ApiError> {
        match params.text("format") {
            None | Some("json") => Ok(Self::Json),
            Some("csv") => Ok(Self::Csv),
            Some(other) => Err(ApiError::Malformed(format!("parameter format={other:.80?}: write json or csv"))),
        }
    }

    /// Responds with an answer, or with its rows as the file `NAME.csv`.
    pub(super) fn respond<T: Serialize>(self, name: &str, answer: &T, rows: fn(&T) -> Vec<Vec<String>>) -> Response {
        let Self::Csv = self else { return Json(answer).into_response() };
        let mut writer = csv::Writer::from_writer(vec![]);
        for row in rows(answer) {
            writer.write_record(row).expect("all rows have the same length, and memory does not fail");
        }
        let headers = [
            (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
            (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}.csv\"")),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        ];
        (headers, writer.into_inner().expect("memory does not fail")).into_response()
    }
}

/// Returns a row for each gap, with a note in its last column, so that nobody takes the file for complete.
pub(super) fn gap_rows(gaps: &[Gap], columns: usize) -> impl Iterator<Item = Vec<String>> {
    gaps.iter().map(move |gap| std::iter::repeat_n(String::new(), columns - 1).chain([gap.to_string()]).collect())
}

/// Returns a cell with a name. It gets an apostrophe if a spreadsheet would take it for a formula.
pub(super) fn text(name: &str) -> String {
    // Spreadsheets of many locales split lines at semicolons.
    let name = name.replace(';', ";'");
    let is_formula = name.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    if is_formula { format!("'{name}") } else { name }
}

/// Returns a cell with a figure, which is empty if that is unknown.
pub(super) fn number(value: impl Into<Option<f64>>) -> String {
    value.into().map(|value| value.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_stay_text() {
        let cells = ["=1+1", " @SUM(A1)", "-2", "\t+x", "a;=1", "ada@example.org"].map(text);
        assert_eq!(cells, ["'=1+1", "' @SUM(A1)", "'-2", "'\t+x", "a;'=1", "ada@example.org"]);
    }
}
