//! Tells the members of a task which part of their array they are.

use protocol::control::LaunchOrder;

/// Returns the variables of a task's members. Other workloads have none.
pub fn variables(order: &LaunchOrder) -> impl Iterator<Item = (&'static str, String)> {
    order.task.iter().flat_map(|task| {
        [
            ("TIDEWATER_ARRAY_INDEX", task.index.to_string()),
            ("TIDEWATER_ARRAY_SIZE", task.count.to_string()),
            ("TIDEWATER_ARRAY_NAME", task.parent.to_string()),
        ]
    })
}

/// Replaces `$(NAME)` for each of a task's variables, so that a command needs no shell to get its index.
pub fn expand(order: &LaunchOrder, argument: &str) -> String {
    variables(order).fold(argument.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), &value))
}
