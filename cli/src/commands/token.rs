//! `tidewater token`: tokens for automation.

use protocol::access::{AccessTokenStatus, NewAccessToken};
use protocol::resources::Span;

use crate::args::Global;
use crate::render::Out;
use crate::render::table::{Table, cell};
use crate::server::{PATIENCE_TO_CHANGE, connect};

/// Arguments of `tidewater token`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    action: TokenAction,
}

#[derive(Debug, clap::Subcommand)]
enum TokenAction {
    /// Create a token and print it. It may do what both its own bindings and yours allow
    Create {
        /// Its user in bindings and in the audit log
        name: String,
        /// One of its groups; may be repeated
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// The time after which it expires, at most 366d
        #[arg(long, value_name = "TIME", default_value = "30d")]
        expires: Span,
    },
    /// List your tokens; admins see all
    List,
    /// Revoke tokens, and those that were created with them
    Revoke {
        /// Tokens to revoke
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    match args.action {
        TokenAction::Create { name, groups, expires } => {
            let created = client.create_token(&NewAccessToken { name, groups, expires: Some(expires) }).await?;
            out.note(&format!("token {} expires at {}, and is shown only now:", created.name, created.expires_at));
            out.object(&created, || format!("{}\n", created.token.as_deref().unwrap_or_default()))
        }
        TokenAction::List => {
            let tokens = client.tokens().await?;
            out.object(&tokens, || list(&tokens, out))
        }
        TokenAction::Revoke { names } => {
            super::each("token", &names, out, async |name| client.revoke_token(name).await, |_| "revoked").await
        }
    }
}

fn list(tokens: &[AccessTokenStatus], out: &Out) -> String {
    let mut table = Table::new(&["NAME", "GROUPS", "CREATED BY", "EXPIRES", "LAST USED"]);
    for token in tokens {
        let used = token.last_used_at.as_deref().unwrap_or("never");
        table.row(
            [token.name.as_str(), &token.groups.join(","), &token.created_by, &token.expires_at, used].map(cell).into(),
        );
    }
    if table.is_empty() { "There are no tokens.\n".into() } else { table.text(out) }
}
