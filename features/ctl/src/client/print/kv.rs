//! Output of key-value and watch responses.

use prost::Message as _;
use stanchion_client::Outcome;
use stanchion_client::proto::{
    DeleteRangeResponse, Event, EventType, KeyValue, PutResponse, RangeResponse, ResponseHeader, TxnResponse,
    WatchResponse,
};

use crate::client::print::json::{self, Object};
use crate::client::print::out::Colour;
use crate::client::print::{Answer, Out, Unsupported, fields};

impl Answer for RangeResponse {
    fn simple(&self, out: &mut Out<'_>) {
        pairs(out, &self.kvs);
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.list("kvs", &self.kvs, json::pair);
            object.value("more", self.more);
            object.value("count", self.count);
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.header.as_ref());
        for kv in &self.kvs {
            fields::pair(out, "", kv);
        }
        out.line(format_args!("\"More\" : {}", self.more));
        out.line(format_args!("\"Count\" : {}", self.count));
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

fn pairs(out: &mut Out<'_>, kvs: &[KeyValue]) {
    for kv in kvs {
        out.pair(&kv.key, &kv.value);
    }
}

impl Answer for PutResponse {
    fn simple(&self, out: &mut Out<'_>) {
        out.text("OK\n");
        pairs(out, self.prev_kv.as_slice());
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.pair("prev_kv", self.prev_kv.as_ref());
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.header.as_ref());
        if let Some(kv) = &self.prev_kv {
            fields::pair(out, "Prev", kv);
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Answer for DeleteRangeResponse {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("{}", self.deleted));
        pairs(out, &self.prev_kvs);
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.value("deleted", self.deleted);
            object.list("prev_kvs", &self.prev_kvs, json::pair);
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.header.as_ref());
        out.line(format_args!("\"Deleted\" : {}", self.deleted));
        for kv in &self.prev_kvs {
            fields::pair(out, "Prev", kv);
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Answer for TxnResponse {
    fn simple(&self, out: &mut Out<'_>) {
        out.text(if self.succeeded { "SUCCESS\n" } else { "FAILURE\n" });
        for outcome in self.responses.iter().filter_map(|response| response.response.as_ref()) {
            out.text("\n");
            match outcome {
                Outcome::ResponseRange(answer) => answer.simple(out),
                Outcome::ResponsePut(answer) => answer.simple(out),
                Outcome::ResponseDeleteRange(answer) => answer.simple(out),
                Outcome::ResponseTxn(answer) => answer.simple(out),
            }
        }
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.value("succeeded", self.succeeded);
            object.list("responses", &self.responses, |out, response| {
                out.text("{\"Response\":{");
                if let Some(outcome) = &response.response {
                    json_of_outcome(out, outcome);
                }
                out.text("}}");
            });
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.header.as_ref());
        out.line(format_args!("\"Succeeded\" : {}", self.succeeded));
        for outcome in self.responses.iter().filter_map(|response| response.response.as_ref()) {
            match outcome {
                Outcome::ResponseRange(answer) => answer.fields(out)?,
                Outcome::ResponsePut(answer) => answer.fields(out)?,
                Outcome::ResponseDeleteRange(answer) => answer.fields(out)?,
                Outcome::ResponseTxn(answer) => answer.fields(out)?,
            }
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

fn json_of_outcome(out: &mut Out<'_>, outcome: &Outcome) {
    match outcome {
        Outcome::ResponseRange(answer) => {
            out.text("\"response_range\":");
            answer.json(out);
        }
        Outcome::ResponsePut(answer) => {
            out.text("\"response_put\":");
            answer.json(out);
        }
        Outcome::ResponseDeleteRange(answer) => {
            out.text("\"response_delete_range\":");
            answer.json(out);
        }
        Outcome::ResponseTxn(answer) => {
            out.text("\"response_txn\":");
            answer.json(out);
        }
    }
}

/// One message of a watch: events, a progress report, or the cancellation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watched {
    pub(crate) header: ResponseHeader,
    pub(crate) events: Vec<Event>,
    /// First available revision, if the watch was canceled because of a compaction.
    pub(crate) compact_revision: i64,
    pub(crate) is_canceled: bool,
    pub(crate) cancel_reason: String,
}

impl Answer for Watched {
    fn simple(&self, out: &mut Out<'_>) {
        for event in &self.events {
            let colour = match event.r#type() {
                EventType::Put => Colour::Green,
                EventType::Delete => Colour::Red,
            };
            out.coloured(colour, format_args!("{}", event.r#type().as_str_name()));
            pairs(out, event.prev_kv.as_slice());
            pairs(out, event.kv.as_slice());
        }
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.object("Header", |object| object.header_fields(&self.header));
            if self.events.is_empty() {
                object.plain("Events", "null");
            }
            object.list("Events", &self.events, |out, event| {
                Object::write(out, |object| {
                    object.value("type", event.r#type);
                    object.pair("kv", event.kv.as_ref());
                    object.pair("prev_kv", event.prev_kv.as_ref());
                });
            });
            object.plain("CompactRevision", self.compact_revision);
            object.plain("Canceled", self.is_canceled);
            object.plain("Created", false);
            object.string("CancelReason", &self.cancel_reason);
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, Some(&self.header));
        for event in &self.events {
            out.line(format_args!("\"Type\" : {}", event.r#type().as_str_name()));
            if let Some(kv) = &event.prev_kv {
                fields::pair(out, "Prev", kv);
            }
            if let Some(kv) = &event.kv {
                fields::pair(out, "", kv);
            }
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        let response = WatchResponse {
            header: Some(self.header),
            events: self.events.clone(),
            compact_revision: self.compact_revision,
            canceled: self.is_canceled,
            ..WatchResponse::default()
        };
        Ok(response.encode_to_vec())
    }
}
