//! Output formats. Each response type formats itself as text, JSON, fields, table or protobuf.

mod auth;
mod endpoint;
mod fields;
mod json;
mod kv;
mod lease;
mod member;
mod out;
#[cfg(test)]
mod tests;

use std::io;

pub(crate) use auth::{RoleOf, UserOf};
pub(crate) use endpoint::{Hashes, Health, Healths, Statuses};
pub(crate) use kv::Watched;
pub(crate) use lease::{Granted, Leases, Remaining, Renewed};
pub(crate) use member::{Downgraded, Members};
pub(crate) use out::{Look, Out};
use prost::Message;
use stanchion_client::proto::{AlarmResponse, ResponseHeader};

use crate::client::print::json::Object;
use crate::failure::{Failure, exit_code};
use crate::output::Format;

/// Error: the command does not support the output format.
#[derive(Debug)]
pub(crate) struct Unsupported;

/// A response that can be printed in the formats of `etcdctl`. By default, fields, table and protobuf are
/// unsupported.
pub(crate) trait Answer {
    /// Writes text for users and for most scripts.
    fn simple(&self, out: &mut Out<'_>);
    /// Writes one JSON object or array.
    fn json(&self, out: &mut Out<'_>);
    /// Writes one line per field.
    fn fields(&self, _: &mut Out<'_>) -> Result<(), Unsupported> {
        Err(Unsupported)
    }
    /// Returns a table with a header.
    fn table(&self) -> Result<String, Unsupported> {
        Err(Unsupported)
    }
    /// Returns the encoded message of the server.
    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Err(Unsupported)
    }
}

/// Prints responses on standard output.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    format: Format,
    look: Look,
}

impl Printer {
    pub(crate) fn new(format: Format, hex: bool) -> Printer {
        Printer { format, look: Look { hex, ..Look::of_stdout() } }
    }

    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Returns a printer with the same settings that omits keys.
    pub(crate) fn without_keys(mut self) -> Printer {
        self.look.value_only = true;
        self
    }

    /// Prints one response and flushes the output.
    pub(crate) fn print(&self, answer: &impl Answer) -> Result<(), Failure> {
        self.write(|out| self.render(answer, out))
    }

    /// Prints text that is the same in all formats.
    pub(crate) fn say(&self, text: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), Failure> {
        self.write(|out| {
            out.data_without_hex(text.as_ref());
            out.text("\n");
            Ok(())
        })
    }

    fn write(&self, content: impl FnOnce(&mut Out<'_>) -> Result<(), Failure>) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        let mut out = Out::new(&mut stdout, self.look);
        content(&mut out)?;
        out.end().map_err(|error| write_failure(&error))
    }

    /// Writes one response to `out`.
    pub(crate) fn render(&self, answer: &impl Answer, out: &mut Out<'_>) -> Result<(), Failure> {
        let result = match self.format {
            Format::Simple => {
                answer.simple(out);
                Ok(())
            }
            Format::Json => {
                answer.json(out);
                out.text("\n");
                Ok(())
            }
            Format::Fields => answer.fields(out),
            Format::Table => answer.table().map(|table| out.text(&table)),
            Format::Protobuf => answer.protobuf().map(|message| out.bytes(&message)),
        };
        result.map_err(|Unsupported| {
            let name = match self.format {
                Format::Simple => "simple",
                Format::Json => "json",
                Format::Fields => "fields",
                Format::Table => "table",
                Format::Protobuf => "protobuf",
            };
            Failure::new(exit_code::NOT_SUPPORTED, format!("{name} not supported as output format"))
        })
    }
}

/// Returns the failure for an output error. If the reader has closed the pipe, the program ends silently, as
/// after SIGPIPE.
pub(crate) fn write_failure(error: &io::Error) -> Failure {
    const BY_SIGPIPE: u8 = 128 + 13;
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::verbatim(BY_SIGPIPE, ""),
        _ => Failure::new(exit_code::ERROR, format!("cannot write the output: {error}")),
    }
}

/// A response with only a header. The simple format prints a text that describes the action.
#[derive(Clone, Debug)]
pub(crate) struct Done {
    pub(crate) header: Option<ResponseHeader>,
    pub(crate) text: Vec<u8>,
}

impl Answer for Done {
    fn simple(&self, out: &mut Out<'_>) {
        out.data_without_hex(&self.text);
        out.text("\n");
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| object.header(self.header.as_ref()));
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.header.as_ref());
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        // All responses have the header in their first field, so the message type does not matter.
        Ok(AlarmResponse { header: self.header, alarms: Vec::new() }.encode_to_vec())
    }
}
