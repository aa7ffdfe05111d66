//! Output of lease responses. In JSON, the header fields are part of the response object.

use prost::Message as _;
use stanchion_client::proto::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse, ResponseHeader,
};

use crate::client::print::json::{self, Object};
use crate::client::print::{Answer, Out, Unsupported, fields};
use crate::output::quoted;

fn header(object: &mut Object<'_, '_>, header: Option<&ResponseHeader>) {
    if let Some(header) = header {
        object.header_fields(header);
    }
}

/// Encodes the header alone, as `etcdctl` does for leases.
fn only_header(header: Option<ResponseHeader>) -> Vec<u8> {
    header.unwrap_or_default().encode_to_vec()
}

fn id_and_ttl(out: &mut Out<'_>, header: Option<&ResponseHeader>, id: i64, ttl: i64) {
    fields::header(out, header);
    fields::lease(out, "ID", id);
    out.line(format_args!("\"TTL\" : {ttl}"));
}

/// A new lease.
#[derive(Clone, Debug)]
pub(crate) struct Granted(pub(crate) LeaseGrantResponse);

impl Answer for Granted {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("lease {:016x} granted with TTL({}s)", self.0.id, self.0.ttl));
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            header(object, self.0.header.as_ref());
            object.plain("ID", self.0.id);
            object.plain("TTL", self.0.ttl);
            object.string("Error", &self.0.error);
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        id_and_ttl(out, self.0.header.as_ref(), self.0.id, self.0.ttl);
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(only_header(self.0.header))
    }
}

/// A renewed lease.
#[derive(Clone, Debug)]
pub(crate) struct Renewed(pub(crate) LeaseKeepAliveResponse);

impl Answer for Renewed {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("lease {:016x} keepalived with TTL({})", self.0.id, self.0.ttl));
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            header(object, self.0.header.as_ref());
            object.plain("ID", self.0.id);
            object.plain("TTL", self.0.ttl);
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        id_and_ttl(out, self.0.header.as_ref(), self.0.id, self.0.ttl);
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(only_header(self.0.header))
    }
}

/// Remaining time of a lease, with its keys if requested.
#[derive(Clone, Debug)]
pub(crate) struct Remaining {
    pub(crate) answer: LeaseTimeToLiveResponse,
    pub(crate) with_keys: bool,
}

impl Answer for Remaining {
    fn simple(&self, out: &mut Out<'_>) {
        let LeaseTimeToLiveResponse { id, ttl, granted_ttl, ref keys, .. } = self.answer;
        if granted_ttl == 0 && ttl == -1 {
            return out.line(format_args!("lease {id:016x} already expired"));
        }
        out.text(&format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)"));
        if self.with_keys {
            out.text(", attached keys([");
            for (place, key) in keys.iter().enumerate() {
                out.text(if place > 0 { " " } else { "" });
                out.data_without_hex(key);
            }
            out.text("])");
        }
        out.text("\n");
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            header(object, self.answer.header.as_ref());
            object.plain("id", self.answer.id);
            object.plain("ttl", self.answer.ttl);
            object.plain("granted-ttl", self.answer.granted_ttl);
            if self.answer.keys.is_empty() {
                object.plain("keys", "null");
            }
            object.list("keys", &self.answer.keys, |out, key| json::bytes(out, key));
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        id_and_ttl(out, self.answer.header.as_ref(), self.answer.id, self.answer.ttl);
        out.line(format_args!("\"GrantedTTL\" : {}", self.answer.granted_ttl));
        for key in &self.answer.keys {
            out.line(format_args!("\"Key\" : {}", quoted(key)));
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(only_header(self.answer.header))
    }
}

/// All leases.
#[derive(Clone, Debug)]
pub(crate) struct Leases(pub(crate) LeaseLeasesResponse);

impl Answer for Leases {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("found {} leases", self.0.leases.len()));
        for lease in &self.0.leases {
            out.line(format_args!("{:016x}", lease.id));
        }
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            header(object, self.0.header.as_ref());
            object.array("leases", &self.0.leases, |out, lease| {
                Object::write(out, |object| object.plain("id", lease.id));
            });
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.0.header.as_ref());
        for lease in &self.0.leases {
            fields::lease(out, "ID", lease.id);
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(only_header(self.0.header))
    }
}
