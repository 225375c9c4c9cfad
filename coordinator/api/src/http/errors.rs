//! The errors of the API, and their representation as Kubernetes `Status` objects with an HTTP
//! status code.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use engine::commands::{Command, Refusal};
use engine::data::DataFault;
use engine::state::pools::PoolError;
use protocol::api::Status;
use protocol::data::DATA_KIND;
use protocol::ids::BadName;
use protocol::pool::objects::{OWNERSHIP_KIND, POOL_KIND};
use protocol::workload::SpecError;
use serde::Serialize;

use coordinator::handle::{ProposeError, ReadError};

/// The reason why a request failed. The message says what is wrong, where, and how to correct it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// The request is malformed.
    #[error("{0}")]
    Malformed(String),
    /// The request has no valid credential.
    #[error("{0}")]
    Unauthenticated(String),
    /// The user lacks a role, or the request may come from another web site.
    #[error("{0}")]
    Forbidden(String),
    /// There is no such object or path.
    #[error("{0}")]
    NotFound(String),
    /// The path does not support the method.
    #[error("{0}")]
    MethodNotAllowed(String),
    /// The name is already in use.
    #[error("{0}")]
    AlreadyExists(String),
    /// The request conflicts with the current state.
    #[error("{0}")]
    Conflict(String),
    /// One field conflicts with other objects. Unlike most conflicts, this does not pass by itself.
    #[error("{}: {}", .0.field, .0.problem)]
    FieldConflict(SpecError),
    /// The version from which a watch is to start is too old.
    #[error("{0}")]
    Expired(String),
    /// The body is too large.
    #[error("{0}")]
    TooLarge(String),
    /// The format of the body is not supported.
    #[error("{0}")]
    UnsupportedMediaType(String),
    /// The specification is invalid.
    #[error("{kind} {name:?} is invalid: {}", .faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Invalid {
        /// The kind of the object.
        kind: &'static str,
        /// The name of the object.
        name: String,
        /// All errors of the specification, each with its field.
        faults: Vec<SpecError>,
    },
    /// A workload of an atomic list was rejected.
    #[error("items[{index}]: {cause}; nothing of the list was submitted")]
    InList {
        /// Its position in the list, from 0.
        index: usize,
        /// The error that it would have got alone.
        cause: Box<ApiError>,
    },
    /// An error in the words of Kubernetes, which also names its object in the details.
    #[error("{cause}")]
    OfObject {
        /// The object's API group.
        group: &'static str,
        /// Its resource, such as `workloads`.
        resource: &'static str,
        /// Its name.
        name: String,
        /// The error.
        cause: Box<ApiError>,
    },
    /// Too many requests are being handled.
    #[error("{0}")]
    Overloaded(String),
    /// The user has reached a limit.
    #[error("{message}")]
    Limited {
        /// The limit.
        message: String,
        /// The time after which a retry can succeed, in seconds.
        retry_after_s: u64,
    },
    /// There is no leader or no quorum, or the process is shutting down.
    #[error("{0}")]
    Unavailable(String),
    /// The handler has panicked.
    #[error("this request has hit a defect of Tidewater: report it, with the coordinator's log")]
    Internal,
}

impl ApiError {
    /// Returns the HTTP status code and the reason in Kubernetes' terms.
    pub fn code(&self) -> (StatusCode, &'static str) {
        match self {
            ApiError::InList { cause, .. } | ApiError::OfObject { cause, .. } => cause.code(),
            ApiError::Malformed(_) => (StatusCode::BAD_REQUEST, "BadRequest"),
            ApiError::Unauthenticated(_) => (StatusCode::UNAUTHORIZED, "Unauthorized"),
            ApiError::Forbidden(_) => (StatusCode::FORBIDDEN, "Forbidden"),
            ApiError::NotFound(_) => (StatusCode::NOT_FOUND, "NotFound"),
            ApiError::MethodNotAllowed(_) => (StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
            ApiError::AlreadyExists(_) => (StatusCode::CONFLICT, "AlreadyExists"),
            ApiError::Conflict(_) | ApiError::FieldConflict(_) => (StatusCode::CONFLICT, "Conflict"),
            ApiError::Expired(_) => (StatusCode::GONE, "Expired"),
            ApiError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge"),
            ApiError::UnsupportedMediaType(_) => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "UnsupportedMediaType"),
            ApiError::Invalid { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "Invalid"),
            ApiError::Overloaded(_) | ApiError::Limited { .. } => (StatusCode::TOO_MANY_REQUESTS, "TooManyRequests"),
            ApiError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            ApiError::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
        }
    }

    /// Adds the name of the object that a command was about. Errors of the replicated state don't
    /// have it.
    pub fn about(mut self, command: &Command) -> Self {
        if let ApiError::InList { index, cause } = &mut self
            && let (ApiError::Invalid { name, .. }, Some((key, ..))) = (&mut **cause, command.submissions().nth(*index))
        {
            *name = key.to_string();
        }
        if let ApiError::Invalid { kind, name, .. } = &mut self {
            match command.action() {
                Command::Submit { key, .. } | Command::SetHold { key, .. } => *name = key.to_string(),
                Command::Delete { key } => *name = key.to_string(),
                Command::SetPool { name: pool, .. } => *name = pool.to_string(),
                Command::SetOwnershipRule { owner, .. } => (*kind, *name) = (OWNERSHIP_KIND, owner.to_string()),
                Command::SetData { name: data, .. } => *name = data.to_string(),
                _ => {}
            }
        }
        self
    }

    /// Returns the error of an atomic list with this error in one workload.
    pub fn in_list(self, index: usize) -> Self {
        ApiError::InList { index, cause: Box::new(self) }
    }

    /// Returns the error as a `Status` object.
    pub fn status(&self) -> Status {
        let (code, reason) = self.code();
        Status {
            api_version: "v1".into(),
            kind: "Status".into(),
            status: "Failure".into(),
            message: self.to_string(),
            reason: reason.into(),
            code: code.as_u16(),
        }
    }

    /// Returns the `Status` object with the details that Kubernetes puts there.
    fn body(&self) -> StatusBody {
        let details = match self {
            ApiError::InList { cause, .. } => cause.body().details,
            ApiError::OfObject { group, resource, name, cause } => {
                let plain = Details { group, kind: resource, name: name.clone(), causes: vec![] };
                Some(cause.body().details.map_or(plain, |details| Details { group, ..details }))
            }
            ApiError::Invalid { kind, name, faults } => Some(Details {
                group: "",
                kind,
                name: name.clone(),
                causes: faults
                    .iter()
                    .map(|f| Cause { reason: "FieldValueInvalid", field: f.field.clone(), message: f.problem.clone() })
                    .collect(),
            }),
            _ => None,
        };
        StatusBody { status: self.status(), details }
    }
}

/// The JSON form of a `Status` with details.
#[derive(Serialize)]
struct StatusBody {
    #[serde(flatten)]
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Details>,
}

#[derive(Serialize)]
struct Details {
    #[serde(skip_serializing_if = "str::is_empty")]
    group: &'static str,
    kind: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    causes: Vec<Cause>,
}

#[derive(Serialize)]
struct Cause {
    reason: &'static str,
    field: String,
    message: String,
}

/// The reason for a refusal, for the audit log. Other errors may quote secrets from a request.
#[derive(Clone)]
pub(crate) struct Refused(pub String);

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (code, _) = self.code();
        let mut response = (code, axum::Json(self.body())).into_response();
        let cause = if let ApiError::InList { cause, .. } = &self { cause } else { &self };
        let header = match cause {
            ApiError::Overloaded(_) | ApiError::Unavailable(_) => Some((header::RETRY_AFTER, HeaderValue::from(1))),
            ApiError::Limited { retry_after_s, .. } => Some((header::RETRY_AFTER, HeaderValue::from(*retry_after_s))),
            ApiError::Unauthenticated(_) => Some((header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))),
            _ => None,
        };
        response.headers_mut().extend(header);
        if matches!(cause, ApiError::Unauthenticated(_) | ApiError::Forbidden(_) | ApiError::Limited { .. }) {
            response.extensions_mut().insert(Refused(self.to_string()));
        }
        response
    }
}

impl From<manifest::OverBudget> for ApiError {
    fn from(over: manifest::OverBudget) -> Self {
        ApiError::Malformed(format!("body: {over}"))
    }
}

impl From<manifest::Limit> for ApiError {
    fn from(limit: manifest::Limit) -> Self {
        ApiError::Malformed(format!("the object: {limit}"))
    }
}

impl From<ReadError> for ApiError {
    fn from(e: ReadError) -> Self {
        match e {
            ReadError::NoQuorum => ApiError::Unavailable(format!(
                "{e}: try again, or read this replica's own state with ?consistency=stale"
            )),
            ReadError::ShuttingDown => ApiError::Unavailable(e.to_string()),
        }
    }
}

impl From<ProposeError> for ApiError {
    fn from(e: ProposeError) -> Self {
        match e {
            ProposeError::Refused(refusal) => refusal.into(),
            ProposeError::Overloaded => ApiError::Overloaded(e.to_string()),
            ProposeError::TooLarge { .. } => ApiError::TooLarge(e.to_string()),
            ProposeError::Unconfirmed | ProposeError::Lost | ProposeError::ShuttingDown => {
                ApiError::Unavailable(e.to_string())
            }
        }
    }
}

fn conflict(field: Option<String>, text: String) -> ApiError {
    let Some(field) = field else { return ApiError::Conflict(text) };
    let problem = text.trim_start_matches(&format!("{field}: ")).to_owned();
    ApiError::FieldConflict(SpecError { field, problem })
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::InList { index, cause } => ApiError::from(*cause).in_list(index),
            Refusal::Forbidden { .. } => ApiError::Forbidden(text),
            Refusal::TooManyQueued { .. } => ApiError::Limited { message: text, retry_after_s: 60 },
            Refusal::Missing { .. } => ApiError::NotFound(text),
            Refusal::NameTaken { .. } | Refusal::Exists { .. } => ApiError::AlreadyExists(text),
            Refusal::Pool(fault) => match *fault {
                PoolError::NoPool { .. } | PoolError::NoRule { .. } => ApiError::NotFound(text),
                PoolError::Invalid(faults) => ApiError::Invalid { kind: POOL_KIND, name: String::new(), faults },
                other => conflict(other.field(), text),
            },
            Refusal::Data(fault) => match *fault {
                DataFault::NoData { .. } => ApiError::NotFound(text),
                DataFault::Invalid(faults) => ApiError::Invalid { kind: DATA_KIND, name: String::new(), faults },
                DataFault::TooMany => ApiError::Conflict(text),
                DataFault::UriTaken { .. } => conflict(Some("spec.uri".into()), text),
            },
            Refusal::NoWorkload { .. } | Refusal::NoCluster { .. } | Refusal::UnknownCluster { .. } => {
                ApiError::NotFound(text)
            }
            Refusal::Invalid(faults) => ApiError::Invalid { kind: "Workload", name: String::new(), faults },
            Refusal::UidTaken { .. }
            | Refusal::StaleBinding { .. }
            | Refusal::StaleGrowth { .. }
            | Refusal::StaleGrant { .. }
            | Refusal::StaleScaleUp { .. }
            | Refusal::StalePreemption { .. }
            | Refusal::OldTerm { .. }
            | Refusal::StrayReport { .. }
            | Refusal::NotDue { .. }
            | Refusal::NotIdle { .. }
            | Refusal::NotOutOfTime { .. }
            | Refusal::NotFenced { .. }
            | Refusal::NotDrained { .. }
            | Refusal::ClusterRemoved { .. }
            | Refusal::ClusterStays { .. }
            | Refusal::TooManyCordons { .. }
            | Refusal::TokenKeyRefused { .. }
            | Refusal::OtherUid { .. }
            | Refusal::Full { .. }
            | Refusal::AccessLimit { .. }
            | Refusal::NeedsLevel { .. }
            | Refusal::LevelStays { .. }
            | Refusal::StaysInDoubt { .. }
            | Refusal::TooManyRevocations { .. }
            | Refusal::NotAbandoned { .. } => ApiError::Conflict(text),
        }
    }
}

impl From<BadName> for ApiError {
    fn from(e: BadName) -> Self {
        ApiError::Malformed(e.to_string())
    }
}
