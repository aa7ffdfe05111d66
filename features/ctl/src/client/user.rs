//! The `user` commands: manage users, their passwords and roles.

use std::io;

use clap::{ArgAction, Subcommand};
use stanchion_client::proto::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
    UserAddOptions,
};

use crate::client::arguments::{Surplus, bad_arguments, only};
use crate::client::global::Global;
use crate::client::print::{Done, RoleOf, UserOf};
use crate::client::terminal::ask_password;
use crate::failure::Failure;

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum User {
    /// Create a user
    #[command(after_help = "Example: user add alice")]
    Add {
        /// Name of the user. It may include the password
        #[arg(value_name = "NAME[:PASSWORD]")]
        words: Vec<String>,
        /// Prompt for the password twice, which is the default. --interactive=false reads one line of standard input
        #[arg(long, action = ArgAction::Set, default_value = "true")]
        interactive: bool,
        /// The password. Other users of this machine can see it while the program runs
        #[arg(long, default_value = "", hide_default_value = true, value_name = "PASSWORD")]
        new_user_password: String,
        /// Create a user without a password, who can sign in only with a certificate
        #[arg(long)]
        no_password: bool,
    },
    /// Delete a user
    #[command(after_help = "Example: user delete alice")]
    Delete {
        /// Name of the user
        #[arg(value_name = "NAME")]
        words: Vec<String>,
    },
    /// Show the roles of a user
    #[command(after_help = "Example: user get alice --detail")]
    Get {
        /// Name of the user
        #[arg(value_name = "NAME")]
        words: Vec<String>,
        /// Show the permissions of the roles too
        #[arg(long)]
        detail: bool,
    },
    /// Show the names of all users
    #[command(after_help = "Example: user list")]
    List(Surplus),
    /// Change the password of a user
    #[command(after_help = "Example: user passwd alice")]
    Passwd {
        /// Name of the user
        #[arg(value_name = "NAME")]
        words: Vec<String>,
        /// Prompt for the password twice, which is the default. --interactive=false reads one line of standard input
        #[arg(long, action = ArgAction::Set, default_value = "true")]
        interactive: bool,
    },
    /// Grant a role to a user
    #[command(after_help = "Example: user grant-role alice reader")]
    GrantRole {
        /// The user and the role
        #[arg(value_names = ["NAME", "ROLE"])]
        words: Vec<String>,
    },
    /// Revoke a role from a user
    #[command(after_help = "Example: user revoke-role alice reader")]
    RevokeRole {
        /// The user and the role
        #[arg(value_names = ["NAME", "ROLE"])]
        words: Vec<String>,
    },
}

impl User {
    pub(crate) async fn run(&self, global: &Global) -> Result<(), Failure> {
        match self {
            User::Add { words, interactive, new_user_password, no_password } => {
                let word = only(words, "user add command requires user name as its argument")?;
                let (name, password) = match word.split_once(':') {
                    _ if *no_password => (word, String::new()),
                    _ if !new_user_password.is_empty() => (word, new_user_password.clone()),
                    Some(("", _)) => return Err(bad_arguments("empty user name is not allowed")),
                    Some((name, password)) => (name, not_empty(password)?),
                    None => (word, new_password(word, *interactive)?),
                };
                let request = AuthUserAddRequest {
                    name: name.to_owned(),
                    password,
                    options: Some(UserAddOptions { no_password: *no_password }),
                    ..Default::default()
                };
                let session = global.open_without_limit().await?;
                let header = session.call(&request).await?.header;
                session.printer.print(&Done { header, text: format!("User {name} created").into() })
            }
            User::Delete { words } => {
                let name = only(words, "user delete command requires user name as its argument")?;
                let session = global.open_without_limit().await?;
                let header = session.call(&AuthUserDeleteRequest { name: name.to_owned() }).await?.header;
                session.printer.print(&Done { header, text: format!("User {name} deleted").into() })
            }
            User::Get { words, detail } => {
                show(global, only(words, "user get command requires user name as its argument")?, *detail)
                    .await
            }
            User::List(surplus) => {
                surplus.refuse("user list command requires no arguments")?;
                let session = global.open_without_limit().await?;
                session.printer.print(&session.call(&AuthUserListRequest {}).await?)
            }
            User::Passwd { words, interactive } => {
                let name = only(words, "user passwd command requires user name as its argument")?;
                let password = new_password(name, *interactive)?;
                let session = global.open_without_limit().await?;
                let request =
                    AuthUserChangePasswordRequest { name: name.to_owned(), password, ..Default::default() };
                let header = session.call(&request).await?.header;
                session.printer.print(&Done { header, text: "Password updated".into() })
            }
            User::GrantRole { words } => {
                let [user, role] = words.as_slice() else {
                    return Err(bad_arguments(
                        "user grant command requires user name and role name as its argument",
                    ));
                };
                let session = global.open_without_limit().await?;
                let request = AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
                let header = session.call(&request).await?.header;
                let text = format!("Role {role} is granted to user {user}").into();
                session.printer.print(&Done { header, text })
            }
            User::RevokeRole { words } => {
                let [user, role] = words.as_slice() else {
                    return Err(bad_arguments(
                        "user revoke-role requires user name and role name as its argument",
                    ));
                };
                let session = global.open_without_limit().await?;
                let request = AuthUserRevokeRoleRequest { name: user.clone(), role: role.clone() };
                let header = session.call(&request).await?.header;
                let text = format!("Role {role} is revoked from user {user}").into();
                session.printer.print(&Done { header, text })
            }
        }
    }
}

async fn show(global: &Global, name: &str, detail: bool) -> Result<(), Failure> {
    let session = global.open_without_limit().await?;
    let answer = session.call(&AuthUserGetRequest { name: name.to_owned() }).await?;
    if !detail {
        return session.printer.print(&UserOf { name, answer });
    }
    session.printer.say(&format!("User: {name}"))?;
    for role in &answer.roles {
        let answer = session.call(&AuthRoleGetRequest { role: role.clone() }).await?;
        session.printer.say("")?;
        session.printer.print(&RoleOf { name: role, answer })?;
    }
    Ok(())
}

/// Reads a new password for `user`.
fn new_password(user: &str, interactive: bool) -> Result<String, Failure> {
    let ask = |prompt: String| {
        ask_password(&prompt).map_err(|error| bad_arguments(format!("failed to ask password: {error}")))
    };
    if !interactive {
        let mut line = String::new();
        io::stdin().read_line(&mut line).map_err(bad_arguments)?;
        return not_empty(line.trim_end_matches(['\r', '\n']));
    }
    let password = not_empty(&ask(format!("Password of {user}: "))?)?;
    if ask(format!("Type password of {user} again for confirmation: "))? != password {
        return Err(bad_arguments("given passwords are different"));
    }
    Ok(password)
}

/// Refuses an empty password, with which any client could sign in as the user.
fn not_empty(password: &str) -> Result<String, Failure> {
    match password {
        "" => Err(bad_arguments(
            "empty password\n'user add NAME --no-password' creates a user for a certificate.",
        )),
        _ => Ok(password.to_owned()),
    }
}
