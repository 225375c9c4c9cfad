//! Reports the progress of a resize to the cluster role.

use agent_cluster::MemberAssignment;
use agent_runtime::RuntimeEvent;
use protocol::ids::{CommandNumber, GroupName};

use super::attempt::AttemptContext;
use crate::runtime::api_client::RequestError;
use crate::runtime::records::size::AttemptSize;

/// Reports that members are gone, and returns the size without them. Their departure is recorded first, so that nobody
/// deletes other pods for them.
pub(crate) async fn report_gone(
    context: &AttemptContext,
    mut size: AttemptSize,
    gone: Vec<MemberAssignment>,
) -> Result<AttemptSize, RequestError> {
    if size.leaving.extract_if(.., |member| gone.contains(member)).count() > 0 {
        context.shared.records.resize(context.attempt, |_| size.clone()).await?;
    }
    report(context, gone.into_iter().map(|member| (member.group, member.rank)).collect(), None).await;
    Ok(size)
}

/// Reports members that are gone, or the command whose size is recorded.
pub(crate) async fn report(context: &AttemptContext, gone: Vec<(GroupName, u32)>, sized: Option<CommandNumber>) {
    if gone.is_empty() && sized.is_none() {
        return;
    }
    let state = context.handle.state.borrow().clone();
    // If nobody receives the report, it comes again.
    let _ = context.shared.events.send(RuntimeEvent { gone, sized, ..RuntimeEvent::new(context.attempt, state) }).await;
}
