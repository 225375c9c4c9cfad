//! Tunnels into attempts, each on a stream of its own through the attempt's agent.

use protocol::control::{Opening, PageAnswer, PageRequest};
use protocol::quic::{BytesBothWays, read_frame};

use super::AgentLink;
use crate::handle::{PageConnection, PageError};

/// Lets an agent open a tunnel into an attempt. If the future is dropped, the agent stops
/// trying.
///
/// # Errors
/// Returns the reason why there is no connection.
pub async fn open_page(link: AgentLink, request: PageRequest) -> Result<PageConnection, PageError> {
    let (send, receive) =
        link.open(&Opening::Page(request)).await.map_err(|error| PageError::NoAgent(error.to_string()))?;
    let mut bytes = BytesBothWays::new(send, receive);
    match read_frame::<PageAnswer>(bytes.received()).await {
        Ok(Some(PageAnswer::Opened { token, protocol })) => {
            Ok(PageConnection { token, protocol, bytes: Box::new(bytes) })
        }
        Ok(Some(PageAnswer::Refused { reason })) => Err(PageError::Refused(reason)),
        Ok(None) => Err(PageError::Unanswered("its agent ended the connection".to_owned())),
        Err(error) => Err(PageError::Unanswered(error.to_string())),
    }
}
