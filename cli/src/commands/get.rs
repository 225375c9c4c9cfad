//! `tidewater get`: lists objects, shows single ones, and watches them.

use protocol::api::{List, WorkloadObject};
use protocol::ids::WorkloadName;
use tidewater_client::{Change, Client, DEFAULT_PAGE_SIZE, Scope};

use super::selection::{Filter, Selection};
use super::{clusters, key};
use crate::args::{Format, Global};
use crate::exit::Failure;
use crate::render::streamed::StreamedList;
use crate::render::{Out, progress, table, workload};
use crate::server::{PATIENCE_TO_CHANGE, PATIENCE_TO_READ, connect};

/// Arguments of `tidewater get`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater get                     workloads of the namespace
  tidewater get -A -o wide          workloads of all namespaces, with their messages
  tidewater get train -o yaml       one workload with all fields
  tidewater get train -w            a line for each change
  tidewater get --mine -l team=vision -o name
  tidewater get --phase failed --sort age -o wide
  tidewater get clusters
  tidewater get nodes eu-west-1     nodes of a cluster, with their GPUs")]
pub struct Args {
    /// `workloads`, `clusters`, `nodes` and a cluster, or names of workloads
    #[arg(value_name = "workloads|clusters|nodes|NAME", default_value = "workloads", hide_default_value = true)]
    what: Vec<String>,
    /// Include the workloads of all namespaces
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    #[command(flatten)]
    selection: Selection,
    /// The order of the list: name, or age (the newest last)
    #[arg(long, value_enum, value_name = "ORDER", default_value_t = Order::Name, hide_possible_values = true, conflicts_with = "watch")]
    sort: Order,
    /// Print changes as they happen
    #[arg(long, short)]
    watch: bool,
    /// Request long lists in pages of N items; 0 requests them at once
    #[arg(long, value_name = "N", default_value_t = DEFAULT_PAGE_SIZE)]
    chunk_size: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Order {
    Name,
    Age,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let connect = |patience| connect(global, patience).map(|client| client.with_page_size(args.chunk_size));
    let (kind, rest) = match args.what.split_first() {
        Some((first, rest)) => (first.as_str(), rest),
        None => ("workloads", &[][..]),
    };
    if args.selection.is_given() && !(matches!(kind, "workloads" | "workload") && rest.is_empty()) {
        return Err(
            Failure::input("--phase, --selector and --mine select among all workloads: leave the names out").into()
        );
    }
    let names = match kind {
        "clusters" | "cluster" => {
            if args.watch {
                return Err(Failure::input("clusters can't be watched: leave --watch out").into());
            }
            if let [name, ..] = rest {
                return Err(Failure::input(format!("`get clusters` takes no names: write `clusters {name}`")).into());
            }
            return clusters::list(&connect(PATIENCE_TO_READ)?, out).await;
        }
        "nodes" | "node" => {
            if args.watch {
                return Err(Failure::input("nodes can't be watched: leave --watch out").into());
            }
            let [cluster] = rest else {
                let say = "name a cluster: `get nodes CLUSTER`, or list all with `tidewater nodes`";
                return Err(Failure::input(say).into());
            };
            let cluster = cluster.parse().map_err(|e| Failure::input(format!("{e}")))?;
            return clusters::nodes(&connect(PATIENCE_TO_READ)?, &cluster, out).await;
        }
        "workloads" | "workload" => rest,
        _ => &args.what[..],
    };
    let names: Vec<WorkloadName> =
        names.iter().map(|name| name.parse().map_err(|e| Failure::input(format!("{e}")))).collect::<Result<_, _>>()?;
    if args.all_namespaces && !names.is_empty() {
        return Err(Failure::input("a name is looked up in one namespace: leave --all-namespaces out").into());
    }
    let scope = if args.all_namespaces { Scope::All } else { Scope::Namespace(global.namespace()) };
    if args.watch {
        let scope = match &names[..] {
            [one] => Scope::Workload(key(one, global)),
            _ => scope,
        };
        let client = connect(PATIENCE_TO_CHANGE)?;
        return watch(&client, scope, &names, &args.selection.filter(&client).await?, out).await;
    }
    let client = connect(PATIENCE_TO_READ)?;
    if names.is_empty() {
        list(&client, scope, &args.selection, args.sort, out).await
    } else {
        some(&client, &names, global, out).await
    }
}

/// Prints each page as it arrives, so that a long list appears immediately and is never held in
/// memory, unless it has to be sorted.
async fn list(client: &Client, scope: Scope, selection: &Selection, order: Order, out: &Out) -> anyhow::Result<()> {
    let filter = selection.filter(client).await?;
    let mut pages = client.pages(&scope);
    let (mut widths, mut objects, mut empty) = (table::Widths::default(), StreamedList::new(out), true);
    while let Some(mut page) = progress::with_spinner("waiting for the server", pages.next()).await? {
        page.items.retain(|object| filter.accepts(object));
        if order == Order::Age {
            while let Some(next) = progress::with_spinner("waiting for the server", pages.next()).await? {
                page.items.extend(next.items.into_iter().filter(|object| filter.accepts(object)));
            }
            page.items.sort_by(|a, b| a.metadata.creation_timestamp.cmp(&b.metadata.creation_timestamp));
        }
        empty &= page.items.is_empty();
        match out.for_people() {
            true if page.items.is_empty() => {}
            true => out.print(&workload::part(&page.items, out, scope == Scope::All, &mut widths))?,
            false if out.format == Format::Name => out.object(&page, String::new)?,
            false => objects.page(page)?,
        }
    }
    if !out.for_people() {
        return if out.format == Format::Name { Ok(()) } else { objects.end() };
    }
    if empty {
        let such = if selection.is_given() { "such " } else { "" };
        out.note(&match &scope {
            Scope::All | Scope::Workload(_) => format!("No {such}workloads."),
            Scope::Namespace(namespace) => format!("No {such}workloads in namespace {namespace}."),
        });
    }
    Ok(())
}

async fn some(client: &Client, names: &[WorkloadName], global: &Global, out: &Out) -> anyhow::Result<()> {
    let mut items = vec![];
    for name in names {
        items.push(progress::with_spinner("waiting for the server", client.get(&key(name, global))).await?);
    }
    match &items[..] {
        [one] => out.object(one, || workload::list(&items, out, false)),
        _ => {
            let list = List {
                api_version: protocol::api::API_VERSION.into(),
                kind: "WorkloadList".into(),
                metadata: protocol::api::ListMetadata::default(),
                items,
            };
            out.object(&list, || workload::list(&list.items, out, false))
        }
    }
}

/// Prints the current workloads, and a line or an object for each change, until it is interrupted.
async fn watch(
    client: &Client,
    scope: Scope,
    names: &[WorkloadName],
    filter: &Filter,
    out: &Out,
) -> anyhow::Result<()> {
    let namespaces = scope == Scope::All;
    let mut changes = client.changes(scope);
    let mut widths = GrowingColumns::default();
    loop {
        let (object, gone) = match changes.next().await? {
            Change::Updated(object) => (object, false),
            Change::Deleted(object) => (object, true),
        };
        if !filter.accepts(&object) || (!names.is_empty() && !names.contains(&object.metadata.name)) {
            continue;
        }
        match out.format {
            Format::Table | Format::Wide | Format::Csv => out.print(&widths.line(&object, gone, namespaces, out))?,
            Format::Name => out.object(&object, String::new)?,
            // Each object is on one line, so that programs can read the output while it grows.
            Format::Json => out.print(&format!("{}\n", serde_json::to_string(&event(&object, gone))?))?,
            Format::Yaml => out.object(&event(&object, gone), String::new).and_then(|()| out.print("---\n"))?,
        }
    }
}

fn event(object: &WorkloadObject, gone: bool) -> serde_json::Value {
    serde_json::json!({"type": if gone { "DELETED" } else { "MODIFIED" }, "object": object})
}

/// The column widths of a table that keeps growing. They only ever increase.
#[derive(Default)]
struct GrowingColumns(Vec<usize>);

impl GrowingColumns {
    fn line(&mut self, object: &WorkloadObject, gone: bool, namespaces: bool, out: &Out) -> String {
        let columns = workload::columns(out.wide(), namespaces);
        let mut row = workload::row(object, out.wide(), namespaces);
        if gone && let Some(phase) = row.get_mut(1 + usize::from(namespaces)) {
            phase.0 = "Deleted".to_owned();
        }
        let mut text = String::new();
        if self.0.is_empty() {
            self.0 = columns.iter().map(|c| c.len().max(12)).collect();
            text.push_str(&self.join(columns.iter().map(|c| c.trim_start_matches('#'))));
        }
        for (width, (cell, _)) in self.0.iter_mut().zip(&row) {
            *width = (*width).max(cell.chars().count());
        }
        text.push_str(&self.join(row.iter().map(|(cell, _)| cell.as_str())));
        text
    }

    fn join<'a>(&self, cells: impl Iterator<Item = &'a str>) -> String {
        let line: String = cells.zip(&self.0).map(|(cell, width)| format!("{cell:<width$}   ")).collect();
        line.trim_end().to_owned() + "\n"
    }
}
