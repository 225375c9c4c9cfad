//! Launches an attempt, or takes over one that an earlier runtime launched.
//!
//! Only the runtime that created an attempt's record creates its objects. A runtime that finds a
//! record with objects missing can't tell whether they were never created, or ran and were deleted,
//! so it never creates them.

pub(super) mod create;
mod devices;
pub(crate) mod name;
mod namespace;
mod node_selectors;
mod priority_classes;
pub(super) mod services;
pub(super) mod token_secrets;

use agent_runtime::code::{AttemptCode, CodeError};
use agent_runtime::tokens::AttemptTokens;
use k8s_openapi::api::core::v1::Namespace as NamespaceObject;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use protocol::ids::Namespace;
use tokio::sync::watch;

use crate::kube::Backoff;
use crate::runtime::api_client::ErrorKind;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::context::layout_inputs;
use crate::runtime::kinds;
use crate::runtime::kinds::hook::Hook;
use crate::runtime::layout::input::{NamespaceRules, PodSecurity};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::layout::object_name::preferred_name;
use crate::runtime::layout::steps::can_follow_plan;
use crate::runtime::objects::failure::failed;
use crate::runtime::records::launch_context::LaunchContext;
use crate::runtime::records::{AttemptRecord, Launch};

/// Creates the record and then all objects of an attempt. The error is the state with which the
/// attempt ends.
pub(crate) async fn launch(
    context: &AttemptContext,
    launch: &Launch,
    tokens: &mut AttemptTokens,
) -> Result<Manifests, AttemptState> {
    let order = &launch.order;
    check_namespace(context, &order.key.namespace)?;
    let _counted = CountedLaunch::new(&context.shared.launching);
    let hook = kinds::hook_for(&order.spec);

    // Decide everything that shapes the objects, and record it before anything is created.
    let mut launch_context = decide(context, order, hook).await?;
    context.note_claims(&launch_context);
    let (namespace, mut rules) = read_namespace(context, order).await?;
    let mut manifests = layout_inputs::lay_out(hook, context, order, &launch_context, rules.clone()).await?;
    create_record(context, &AttemptRecord::for_launch(launch, &launch_context)).await?;
    context.accept_guards(&launch_context);
    // The coordinators now know that the attempt has a record, and do not order it again.
    context.report(AttemptState::Accepted).await;

    // Provide what the pods need: their code, their namespace and free names.
    if let Some(code) = offer_code(context, order)? {
        // Here a failure has a clear cause, and no pod is created in vain.
        Box::pin(code.fetch(|why| context.report_waiting(why))).await.map_err(without_code)?;
    }
    priority_classes::report(context, &rules.priority_classes).await;
    if namespace.is_none() {
        namespace::create(context, &manifests.namespace, rules.security).await?;
    }
    hook.check_namespace(context, order).await?;
    if keeps_name(order, &launch_context)
        && let Some(generated) = name::wait_or_rename(context, order, &manifests).await?
    {
        launch_context.object_name = Some(generated);
        manifests = layout_inputs::lay_out(hook, context, order, &launch_context, rules.clone()).await?;
    }

    // Try the objects as dry runs, and only then create them.
    match create::try_all(context, &manifests).await {
        // The cluster's default applies to a namespace without a label.
        Err(AttemptState::Failed { message, .. })
            if rules.security == PodSecurity::Usual && namespace::requires_restricted(&message) =>
        {
            tracing::debug!("laying the pods out again, because the cluster requires the profile `restricted`");
            rules.security = PodSecurity::Restricted;
            manifests = layout_inputs::lay_out(hook, context, order, &launch_context, rules).await?;
            create::try_all(context, &manifests).await?;
        }
        tried => tried?,
    }
    manifests.uid = create::create(context, &manifests, tokens).await?.filter(|_| needs_uid(order, &launch_context));
    Ok(manifests)
}

/// Makes the choices that depend on the cluster as it is now.
async fn decide(context: &AttemptContext, order: &LaunchOrder, hook: &dyn Hook) -> Result<LaunchContext, AttemptState> {
    let mut launch = LaunchContext {
        follows_plan: can_follow_plan(hook, &order.spec, &context.shared.settings),
        guard_key: layout_inputs::new_guard_key(order)?,
        object_name: preferred_name(order, &hook.naming(order)),
        ..LaunchContext::default()
    };
    read_nodes(context, order, &mut launch).await?;
    hook.prepare_launch(context, order, &mut launch).await?;
    // The context also has keys, which must stay out of the log.
    tracing::debug!(
        pins_pods = launch.follows_plan,
        has_guards = launch.guard_key.is_some(),
        object_name = launch.object_name,
        devices = ?launch.gang_devices,
        "decided how to launch the attempt"
    );
    Ok(launch)
}

/// Lets the attempt's pods fetch its code, if it has any.
fn offer_code(context: &AttemptContext, order: &LaunchOrder) -> Result<Option<AttemptCode>, AttemptState> {
    let code = AttemptCode::of(order, context.shared.code.get()).map_err(without_code)?;
    Ok(code.inspect(|code| context.shared.guard_leases.offer_code(context.attempt, code.clone())))
}

fn without_code(error: CodeError) -> AttemptState {
    failed(error.class(), error.to_string())
}

/// Finds out how pods get to an order's nodes and devices.
pub(super) async fn read_nodes(
    context: &AttemptContext,
    order: &LaunchOrder,
    launch_context: &mut LaunchContext,
) -> Result<(), AttemptState> {
    let shared = &context.shared;
    let follows_plan = launch_context.follows_plan;
    let names = if follows_plan { node_selectors::needed(order, &shared.nodes) } else { node_selectors::all(order) };
    let placed = node_selectors::read(context, names).await?;
    launch_context.gang_devices = devices::find(context, order, &placed).await?;
    launch_context.gang_nodes = node_selectors::gang_nodes(
        order,
        &placed,
        &launch_context.gang_devices,
        &shared.settings.model_rules,
        &shared.nodes,
    );
    node_selectors::add_cordons(&mut launch_context.gang_nodes, order, follows_plan, &shared.nodes);
    Ok(())
}

/// Returns an order's namespace, if it exists, and its rules. The error is the state with which the attempt ends.
pub(super) async fn read_namespace(
    context: &AttemptContext,
    order: &LaunchOrder,
) -> Result<(Option<NamespaceObject>, NamespaceRules), AttemptState> {
    let name = order.key.namespace.as_str();
    let namespace = namespace::find(context, name).await?;
    services::check_types(&order.spec, name, namespace.as_ref())?;
    let mut rules = namespace::rules(context, order, namespace.as_ref()).await?;
    rules.priority_classes = priority_classes::substitutes(context, order).await?;
    Ok((namespace, rules))
}

/// Returns true if only its UID tells the submitted object and its pods from others.
fn needs_uid(order: &LaunchOrder, launch_context: &LaunchContext) -> bool {
    keeps_name(order, launch_context) || order.spec.defined_kind().is_some()
}

fn keeps_name(order: &LaunchOrder, launch_context: &LaunchContext) -> bool {
    launch_context.object_name.as_deref() == Some(order.key.name.as_str())
}

/// Rejects namespaces whose Secrets and service accounts belong to a control plane: a pod there could
/// use them. Coordinators reject such workloads too, but don't know the agent's own namespace.
fn check_namespace(context: &AttemptContext, namespace: &Namespace) -> Result<(), AttemptState> {
    if namespace.is_of_control_plane() || namespace.as_str() == context.shared.settings.own_namespace {
        let message =
            format!("namespace {namespace} belongs to a control plane, so no jobs may run there: use another one");
        return Err(failed(FailureClass::User, message));
    }
    Ok(())
}

/// Takes over the objects that an earlier runtime created. The error is the state with which the
/// attempt ends.
pub(crate) async fn take_over(
    context: &AttemptContext,
    order: &LaunchOrder,
    launch_context: &LaunchContext,
) -> Result<Manifests, AttemptState> {
    tracing::debug!("taking over the objects of an earlier agent");
    context.accept_guards(launch_context);
    offer_code(context, order)?;
    let mut manifests = layout_inputs::lay_out_again(kinds::hook_for(&order.spec), context, order, launch_context)?;
    manifests.uid = create::check_all_exist(context, &manifests).await?.filter(|_| needs_uid(order, launch_context));
    Ok(manifests)
}

/// Creates the attempt's record. From then on, no other runtime launches the attempt.
async fn create_record(context: &AttemptContext, record: &AttemptRecord) -> Result<(), AttemptState> {
    let mut backoff = Backoff::new();
    loop {
        let Err(error) = context.shared.records.create(record).await else { return Ok(()) };
        if let ErrorKind::Permanent(class) = error.kind() {
            // The order may be too large for an object.
            return Err(failed(class, format!("the attempt can't be recorded: {error}")));
        }
        let namespace = &context.shared.settings.own_namespace;
        context.report_waiting(format!("its record in namespace {namespace}: {error}")).await;
        backoff.wait().await;
    }
}

/// Counts a launch in progress until it is dropped. An agent that shuts down waits a little for
/// launches to complete.
struct CountedLaunch<'a>(&'a watch::Sender<usize>);

impl<'a> CountedLaunch<'a> {
    fn new(count: &'a watch::Sender<usize>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count)
    }
}

impl Drop for CountedLaunch<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}
