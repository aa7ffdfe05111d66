//! Debug output of messages with passwords or tokens. It shows whether a secret is set, and never the secret.

use std::fmt;

use crate::authpb::User;
use crate::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthenticateRequest, AuthenticateResponse,
    InternalAuthenticateRequest,
};

/// Stands for a secret.
struct Hidden(bool);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0 { "***" } else { "\"\"" })
    }
}

macro_rules! hide {
    ($($message:ident { $($shown:ident),*; $($hidden:ident),* })*) => {
        $(impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message))
                    $(.field(stringify!($shown), &self.$shown))*
                    $(.field(stringify!($hidden), &Hidden(!self.$hidden.is_empty())))*
                    .finish()
            }
        })*
    };
}

hide! {
    User { name, roles, options; password }
    AuthUserAddRequest { name, options; password, hashed_password }
    AuthUserChangePasswordRequest { name; password, hashed_password }
    AuthenticateRequest { name; password }
    AuthenticateResponse { header; token }
    InternalAuthenticateRequest { name; password, simple_token }
}
