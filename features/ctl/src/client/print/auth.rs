//! Output of responses about users, roles and authentication.

use prost::Message as _;
use stanchion_client::prefix_end;
use stanchion_client::proto::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse, AuthUserListResponse,
    Permission, PermissionType,
};

use crate::client::print::json::Object;
use crate::client::print::{Answer, Out, Unsupported, fields};
use crate::output::quoted;

impl Answer for AuthStatusResponse {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("Authentication Status: {}", self.enabled));
        out.line(format_args!("AuthRevision: {}", self.auth_revision));
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.value("enabled", self.enabled);
            object.value("authRevision", self.auth_revision);
        });
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Answer for AuthUserListResponse {
    fn simple(&self, out: &mut Out<'_>) {
        self.users.iter().for_each(|user| out.line(format_args!("{user}")));
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.strings("users", &self.users);
        });
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Answer for AuthRoleListResponse {
    fn simple(&self, out: &mut Out<'_>) {
        self.roles.iter().for_each(|role| out.line(format_args!("{role}")));
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.strings("roles", &self.roles);
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.header.as_ref());
        let roles: String = self.roles.iter().map(|role| format!(" {}", quoted(role.as_bytes()))).collect();
        out.line(format_args!("\"Roles\" :{roles}"));
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

/// A user with its roles.
#[derive(Clone, Debug)]
pub(crate) struct UserOf<'a> {
    pub(crate) name: &'a str,
    pub(crate) answer: AuthUserGetResponse,
}

impl Answer for UserOf<'_> {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("User: {}", self.name));
        let roles: String = self.answer.roles.iter().map(|role| format!(" {role}")).collect();
        out.line(format_args!("Roles:{roles}"));
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.answer.header.as_ref());
            object.strings("roles", &self.answer.roles);
        });
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.answer.encode_to_vec())
    }
}

/// A role with its permissions.
#[derive(Clone, Debug)]
pub(crate) struct RoleOf<'a> {
    pub(crate) name: &'a str,
    pub(crate) answer: AuthRoleGetResponse,
}

impl RoleOf<'_> {
    fn ranges(&self, out: &mut Out<'_>, wanted: PermissionType) {
        if self.name == "root" && self.answer.perm.is_empty() {
            return out.text("\t[, <open ended>\n");
        }
        let may =
            |permission: &&Permission| [wanted, PermissionType::Readwrite].contains(&permission.perm_type());
        for permission in self.answer.perm.iter().filter(may) {
            range(out, permission);
        }
    }
}

fn range(out: &mut Out<'_>, Permission { key, range_end, .. }: &Permission) {
    out.text("\t");
    if range_end.is_empty() {
        out.data_without_hex(key);
        return out.text("\n");
    }
    out.text("[");
    out.data_without_hex(key);
    out.text(", ");
    if &range_end[..] == b"\0" {
        out.text("<open ended>");
    } else {
        out.data_without_hex(range_end);
        out.text(")");
    }
    if !key.is_empty() && prefix_end(key) == *range_end {
        out.text(" (prefix ");
        out.data_without_hex(key);
        out.text(")");
    }
    out.text("\n");
}

impl Answer for RoleOf<'_> {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("Role {}\nKV Read:", self.name));
        self.ranges(out, PermissionType::Read);
        out.text("KV Write:\n");
        self.ranges(out, PermissionType::Write);
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.answer.header.as_ref());
            object.list("perm", &self.answer.perm, |out, permission| {
                Object::write(out, |object| {
                    object.value("permType", permission.perm_type);
                    object.bytes("key", &permission.key);
                    object.bytes("range_end", &permission.range_end);
                });
            });
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.answer.header.as_ref());
        for permission in &self.answer.perm {
            out.line(format_args!("\"PermType\" :  {}", permission.perm_type().as_str_name()));
            out.line(format_args!("\"Key\" : {}", quoted(&permission.key)));
            out.line(format_args!("\"RangeEnd\" : {}", quoted(&permission.range_end)));
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.answer.encode_to_vec())
    }
}
