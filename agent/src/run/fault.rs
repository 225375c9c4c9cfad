//! Explains why a connection fails, and what to do about it. Agents use it for coordinators, and node roles for
//! their agent.

use std::fmt;

use protocol::ids::UnixMs;
use protocol::quic::{ConnectFailed, Holder};
use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;

/// The codes with which a coordinator closes a connection when it stops, and when a certificate is revoked.
const CLOSE_STOPPED: u64 = 0;
const CLOSE_REVOKED: u64 = 3;

/// The kind of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The host name has no address.
    Unresolved,
    /// This machine can't send to any of the addresses.
    NoRoute,
    /// No packets come back.
    NoAnswer,
    /// The two ends trust different CAs.
    OtherCa,
    /// A certificate has expired.
    Expired,
    /// A certificate starts in the future, by the clock of one end.
    NotYetValid,
    /// A certificate is revoked.
    Revoked,
    /// Another member of the federation answers at the address.
    WrongPeer,
    /// The two ends have no protocol in common.
    Incompatible,
    /// The other end closed the connection, and gave a reason.
    Refused,
    /// The connection ended for another reason, such as a restart.
    Interrupted,
    /// Neither UDP nor a WebSocket gets through.
    NoWebSocket,
}

impl Cause {
    /// Returns its name in logs, metrics and the agent's status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unresolved => "unresolved",
            Self::NoRoute => "no-route",
            Self::NoAnswer => "no-answer",
            Self::OtherCa => "other-ca",
            Self::Expired => "expired",
            Self::NotYetValid => "not-yet-valid",
            Self::Revoked => "revoked",
            Self::WrongPeer => "wrong-peer",
            Self::Incompatible => "incompatible",
            Self::Refused => "refused",
            Self::Interrupted => "interrupted",
            Self::NoWebSocket => "no-websocket",
        }
    }

    /// Returns what an operator should do.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Unresolved => "Check the host name, its DNS record, and that network policies allow DNS",
            Self::NoRoute => "Use an address of an IP version that this network has, or add a route or NAT64",
            Self::NoAnswer => {
                "Check that it is running, and that firewalls, network policies and load balancers pass UDP to this port"
            }
            Self::OtherCa => {
                "Issue both certificates from the same CA (`tidewater join` or `tidewater identity --ca DIR`)"
            }
            Self::Expired => "If both clocks are right, replace the certificate (docs/tasks/upkeep.md)",
            Self::NotYetValid => "Synchronize the clocks of both ends, and of the machine that issued the certificate",
            Self::Revoked => "Replace the certificate and its key (docs/tasks/upkeep.md)",
            Self::WrongPeer => "Correct the address. Each replica needs an address of its own",
            Self::Incompatible => "Check the port, and run the same or adjacent releases (docs/tasks/upgrade.md)",
            Self::Refused => "Resolve that reason; no restart is needed",
            Self::Interrupted => "If this keeps happening, read the log of the other end",
            Self::NoWebSocket => {
                "Check that it is running, and that HTTPS_PROXY, network policies and the ingress pass WebSockets to it"
            }
        }
    }

    /// Returns true if an ordinary restart of the other end can cause it.
    pub(super) fn may_be_transient(self) -> bool {
        matches!(self, Self::Unresolved | Self::NoAnswer | Self::Interrupted | Self::NoWebSocket)
    }

    /// Returns true if another path to the same replica may work.
    pub(super) fn is_of_path(self) -> bool {
        self.may_be_transient() || matches!(self, Self::NoRoute | Self::WrongPeer | Self::OtherCa | Self::Incompatible)
    }
}

/// The reason why there is no connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Its kind.
    pub cause: Cause,
    /// The symptom. It doesn't change between attempts, so that repetitions can be recognized.
    pub problem: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.problem, self.cause.remedy())
    }
}

impl std::error::Error for Fault {}

impl Fault {
    pub(super) fn new(cause: Cause, problem: impl AsRef<str>) -> Self {
        // Part of the text may come from the other end.
        Self { cause, problem: problem.as_ref().replace(char::is_control, " ") }
    }

    pub(super) fn no_answer() -> Self {
        Self::new(Cause::NoAnswer, "no answer on UDP")
    }

    pub(super) fn refused(reason: &str) -> Self {
        Self::new(Cause::Refused, format!("it ended the session: {reason}"))
    }

    /// Explains an error. `own` is this end's certificate, if it has one.
    pub(super) fn of(error: &ConnectFailed, own: Option<&Holder>, now: UnixMs) -> Self {
        let explained = match error {
            ConnectFailed::Name { cause, .. } => Some(match cause.kind() {
                std::io::ErrorKind::NetworkUnreachable => Self::new(Cause::NoRoute, cause.to_string()),
                _ => Self::new(Cause::Unresolved, format!("the name does not resolve ({cause})")),
            }),
            ConnectFailed::Begin(_) => None,
            ConnectFailed::Ended(ended) => Self::of_end(ended, own, now),
        };
        explained.unwrap_or_else(|| Self::new(Cause::Interrupted, format!("the connection ended ({error})")))
    }

    fn of_end(ended: &ConnectionError, own: Option<&Holder>, now: UnixMs) -> Option<Self> {
        match ended {
            ConnectionError::TimedOut => Some(Self::no_answer()),
            ConnectionError::VersionMismatch => Some(Self::incompatible()),
            ConnectionError::TransportError(error) => Self::rejected_here(alert(error.code)?, &error.reason),
            ConnectionError::ConnectionClosed(close) => Self::rejected_there(alert(close.error_code)?, own, now),
            ConnectionError::ApplicationClosed(close) => {
                let reason = String::from_utf8_lossy(&close.reason);
                match close.error_code.into_inner() {
                    CLOSE_STOPPED => None,
                    CLOSE_REVOKED => Some(Self::new(Cause::Revoked, reason)),
                    _ => Some(Self::refused(&reason)),
                }
            }
            _ => None,
        }
    }

    /// Explains why this end aborted the handshake. quinn passes on only the alert and the text of rustls' error.
    fn rejected_here(alert: AlertDescription, reason: &str) -> Option<Self> {
        Some(match alert {
            // The CAs of all federations have the same name, so another one shows as a bad signature.
            AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                Self::new(Cause::OtherCa, "its certificate is from another CA")
            }
            AlertDescription::CertificateExpired if reason.contains("not valid yet") => {
                Self::new(Cause::NotYetValid, "its certificate is not yet valid by the local clock")
            }
            AlertDescription::CertificateExpired => {
                Self::new(Cause::Expired, "its certificate has expired by the local clock")
            }
            AlertDescription::BadCertificate => {
                Self::new(Cause::WrongPeer, format!("another replica or cluster answers there ({reason})"))
            }
            AlertDescription::NoApplicationProtocol => Self::incompatible(),
            _ => return None,
        })
    }

    /// Explains why the other end aborted the handshake.
    fn rejected_there(alert: AlertDescription, own: Option<&Holder>, now: UnixMs) -> Option<Self> {
        Some(match alert {
            AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                Self::new(Cause::OtherCa, "it rejects the local certificate, which is from another CA")
            }
            // TLS has one alert for both ends of the validity period. The nearer one is the likely cause.
            AlertDescription::CertificateExpired => {
                let Holder { issued, expires, .. } = own?;
                if now >= *expires || now.0.abs_diff(expires.0) < now.0.abs_diff(issued.0) {
                    Self::new(Cause::Expired, format!("the local certificate expired on {}", expires.date()))
                } else {
                    Self::new(Cause::NotYetValid, "by its clock, the local certificate is not yet valid, or no longer")
                }
            }
            AlertDescription::CertificateRequired => {
                Self::refused("it wants a certificate and can't verify tokens, which requires a Kubernetes cluster")
            }
            AlertDescription::NoApplicationProtocol => Self::incompatible(),
            _ => return None,
        })
    }

    fn incompatible() -> Self {
        Self::new(Cause::Incompatible, "it runs an incompatible version, or another service")
    }
}

/// Returns the TLS alert in an error code (RFC 9001, section 4.8).
fn alert(code: TransportErrorCode) -> Option<AlertDescription> {
    u8::try_from(u64::from(code).checked_sub(0x100)?).ok().map(AlertDescription::from)
}
