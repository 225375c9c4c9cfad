//! `tidewater access init` and `certificate`: the CA of the API and its users.

use std::path::{Path, PathBuf};
use std::time::Duration;

use access::ca::UserCa;
use protocol::resources::Span;
use tidewater_client::Url;

use crate::exit::Failure;
use crate::render::Out;
use crate::roles::rotation::{Holders, Step, rotate};

const ADMIN_KUBECONFIG: &str = "admin.kubeconfig";

/// Arguments of `tidewater access init`.
#[derive(Debug, clap::Args)]
pub struct InitArgs {
    #[command(flatten)]
    ca: Ca,
    /// Another name or address for the API's certificate; may be repeated [default: those that it has]
    #[arg(long = "host", value_name = "NAME")]
    hosts: Vec<String>,
    /// Replace the CA (docs/tasks/upkeep.md)
    #[arg(long = "rotate", value_name = "STEP")]
    step: Option<Step>,
}

/// Arguments of `tidewater access certificate`.
#[derive(Debug, clap::Args)]
pub struct CertificateArgs {
    /// The user
    user: String,
    #[command(flatten)]
    ca: Ca,
    /// The user's group
    #[arg(long)]
    group: Option<String>,
    /// The time after which it expires. It can't be revoked
    #[arg(long, value_name = "TIME", default_value = "30d")]
    expires: Span,
}

#[derive(Debug, clap::Args)]
struct Ca {
    /// The directory of the users' CA, which is not that of `tidewater identity`
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The URL at which users reach the API [default: https://127.0.0.1:7700, but `init` keeps the last one]
    #[arg(long)]
    url: Option<Url>,
}

fn server(url: Option<&Url>) -> &str {
    url.map_or("https://127.0.0.1:7700", |url| url.as_str().trim_end_matches('/'))
}

/// Runs `tidewater access init`.
pub fn init(InitArgs { ca: args, hosts, step }: InitArgs, out: &Out) -> anyhow::Result<()> {
    if let Some(step) = step {
        rotate(&args.dir, Holders::Users, step)?;
    }
    let ca = write_all(&args.dir, args.url, hosts)?;
    if let Some(step) = step {
        print_error_line!("{}", step.advice(Holders::Users));
    }
    out.print(&format!(
        "{}: for `coordinator --access`; add your issuers\n{}: keep it secret\n{}: give it to everybody, for `tidewater login`\n",
        ca.access_file().display(),
        args.dir.join(ADMIN_KUBECONFIG).display(),
        ca.users_kubeconfig().display()
    ))
}

/// Writes a new certificate for the API and both kubeconfigs, and creates whatever else is missing.
pub fn write_all(dir: &Path, url: Option<Url>, mut hosts: Vec<String>) -> anyhow::Result<UserCa> {
    let ca = UserCa::open(dir)?;
    // A renewal that dropped a name would lock users out.
    if hosts.is_empty() {
        hosts = ca.hosts().unwrap_or_default();
    }
    let url = url.or_else(|| ca.server()?.parse().ok());
    hosts.extend(url.as_ref().and_then(|url| url.host_str()).map(|host| host.trim_matches(['[', ']']).to_owned()));
    let server = server(url.as_ref());
    ca.write_server(&hosts)?;
    if !ca.access_file().exists() {
        ca.write_access_file("[]")?;
    }
    access::write_private(&dir.join(ADMIN_KUBECONFIG), &ca.admin_kubeconfig(server)?)?;
    access::write_private(&ca.users_kubeconfig(), &ca.kubeconfig(server, None)?)?;
    Ok(ca)
}

/// Runs `tidewater access certificate`.
pub fn issue(CertificateArgs { user, ca, group, expires }: CertificateArgs, out: &Out) -> anyhow::Result<()> {
    if !ca.dir.join("coordinator/access.yaml").exists() {
        return Err(
            Failure::input(format!("--dir {}: create it with `tidewater access init`", ca.dir.display())).into()
        );
    }
    let user = (user.as_str(), group.as_deref(), Duration::from_millis(expires.0));
    out.print(&UserCa::open(&ca.dir)?.kubeconfig(server(ca.url.as_ref()), Some(user))?)
}
