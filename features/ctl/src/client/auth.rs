//! The `auth` commands: enable or disable authentication, or show its status.

use clap::Subcommand;
use stanchion_client::Reason;
use stanchion_client::proto::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest, AuthUserGrantRoleRequest,
};

use crate::client::arguments::Surplus;
use crate::client::global::Global;
use crate::failure::Failure;

const ROOT: &str = "root";

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Auth {
    /// Require users to sign in. Needs a user 'root'
    #[command(after_help = "Example: auth enable")]
    Enable(Surplus),
    /// Allow access without signing in
    #[command(after_help = "Example: --user=root auth disable")]
    Disable(Surplus),
    /// Show whether users must sign in
    #[command(after_help = "Example: auth status")]
    Status(Surplus),
}

impl Auth {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let (name, surplus) = match self {
            Auth::Enable(surplus) => ("enable", surplus),
            Auth::Disable(surplus) => ("disable", surplus),
            Auth::Status(surplus) => ("status", surplus),
        };
        surplus.refuse(format_args!("auth {name} command does not accept any arguments"))?;
        let session = global.open().await?;
        match self {
            Auth::Status(_) => session.printer.print(&session.call(&AuthStatusRequest {}).await?),
            Auth::Disable(_) => {
                session.call(&AuthDisableRequest {}).await?;
                session.printer.say("Authentication Disabled")
            }
            Auth::Enable(_) => {
                match session.call(&AuthEnableRequest {}).await {
                    // The server requires that user root has the role root, which is created here.
                    Err(refusal) if refusal.is(Reason::NoRootRole) => {
                        session.call(&AuthRoleAddRequest { name: ROOT.to_owned() }).await?;
                        let grant = AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
                        session.call(&grant).await?;
                        session.call(&AuthEnableRequest {}).await?;
                    }
                    enabled => drop(enabled?),
                }
                session.printer.say("Authentication Enabled")
            }
        }
    }
}
