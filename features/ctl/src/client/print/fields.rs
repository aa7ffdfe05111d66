//! Helpers for the output format `fields`: one line `"Name" : value` per field.

use stanchion_client::proto::{KeyValue, ResponseHeader};

use crate::client::print::Out;
use crate::output::quoted;

/// Writes an id, in hexadecimal if the user has requested that.
pub(crate) fn id(out: &mut Out<'_>, name: &str, value: u64) {
    if out.look.hex {
        out.line(format_args!("{name:?} : {value:x}"));
    } else {
        out.line(format_args!("{name:?} : {value}"));
    }
}

/// Writes a lease id, in hexadecimal with 16 digits if the user has requested that.
pub(crate) fn lease(out: &mut Out<'_>, name: &str, value: i64) {
    if out.look.hex {
        out.line(format_args!("{name:?} : {value:016x}"));
    } else {
        out.line(format_args!("{name:?} : {value}"));
    }
}

pub(crate) fn header(out: &mut Out<'_>, header: Option<&ResponseHeader>) {
    let header = header.copied().unwrap_or_default();
    id(out, "ClusterID", header.cluster_id);
    id(out, "MemberID", header.member_id);
    // Responses about members have no revision.
    if header.revision > 0 {
        out.line(format_args!("\"Revision\" : {}", header.revision));
    }
    out.line(format_args!("\"RaftTerm\" : {}", header.raft_term));
}

pub(crate) fn pair(out: &mut Out<'_>, prefix: &str, kv: &KeyValue) {
    out.line(format_args!("\"{prefix}Key\" : {}", quoted(&kv.key)));
    out.line(format_args!("\"{prefix}CreateRevision\" : {}", kv.create_revision));
    out.line(format_args!("\"{prefix}ModRevision\" : {}", kv.mod_revision));
    out.line(format_args!("\"{prefix}Version\" : {}", kv.version));
    out.line(format_args!("\"{prefix}Value\" : {}", quoted(&kv.value)));
    lease(out, &format!("{prefix}Lease"), kv.lease);
}
