//! Output of responses about members, alarms and the cluster version.

use prost::Message as _;
use stanchion_client::proto::{
    AlarmResponse, DowngradeResponse, Member, MemberAddResponse, MemberListResponse, ResponseHeader,
};

use crate::client::print::json::Object;
use crate::client::print::{Answer, Out, Unsupported, fields};
use crate::output::{quoted, table};

/// All members of the cluster, for a list or after a change.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    pub(crate) header: Option<ResponseHeader>,
    /// The member that was added.
    pub(crate) added: Option<Member>,
    pub(crate) members: Vec<Member>,
    /// Description of the change. `None` for a list.
    pub(crate) change: Option<String>,
}

impl Members {
    fn rows(&self) -> Vec<Vec<String>> {
        let row = |member: &Member| {
            vec![
                format!("{:x}", member.id),
                if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
                member.name.clone(),
                member.peer_ur_ls.join(","),
                member.client_ur_ls.join(","),
                member.is_learner.to_string(),
            ]
        };
        self.members.iter().map(row).collect()
    }
}

fn member_json(out: &mut Out<'_>, member: &Member) {
    let hex = out.look.hex;
    Object::write(out, |object| {
        if hex {
            object.string("ID", &format!("{:x}", member.id));
        } else {
            object.value("ID", member.id);
        }
        object.text("name", &member.name);
        object.strings("peerURLs", &member.peer_ur_ls);
        object.strings("clientURLs", &member.client_ur_ls);
        object.value("isLearner", member.is_learner);
    });
}

impl Answer for Members {
    fn simple(&self, out: &mut Out<'_>) {
        match &self.change {
            Some(change) => out.line(format_args!("{change}")),
            None => self.rows().iter().for_each(|row| out.line(format_args!("{}", row.join(", ")))),
        }
    }

    fn json(&self, out: &mut Out<'_>) {
        let hex = out.look.hex;
        Object::write(out, |object| {
            match &self.header {
                Some(header) if hex => object.object("header", |object| {
                    object.string("cluster_id", &format!("{:x}", header.cluster_id));
                    object.string("member_id", &format!("{:x}", header.member_id));
                    object.value("revision", header.revision);
                    object.value("raft_term", header.raft_term);
                }),
                header => object.header(header.as_ref()),
            }
            if let Some(member) = &self.added {
                object.item("member", |out| member_json(out, member));
            }
            object.list("members", &self.members, member_json);
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        if self.change.is_some() {
            return Err(Unsupported);
        }
        fields::header(out, self.header.as_ref());
        for member in &self.members {
            fields::id(out, "ID", member.id);
            out.line(format_args!("\"Name\" : {}", quoted(member.name.as_bytes())));
            for url in &member.peer_ur_ls {
                out.line(format_args!("\"PeerURL\" : {}", quoted(url.as_bytes())));
            }
            for url in &member.client_ur_ls {
                out.line(format_args!("\"ClientURL\" : {}", quoted(url.as_bytes())));
            }
            out.line(format_args!("\"IsLearner\" : {}\n", member.is_learner));
        }
        Ok(())
    }

    fn table(&self) -> Result<String, Unsupported> {
        if self.change.is_some() {
            return Err(Unsupported);
        }
        let header = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];
        Ok(table(&header, &self.rows()))
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        let members = self.members.clone();
        Ok(match &self.added {
            Some(_) => {
                MemberAddResponse { header: self.header, member: self.added.clone(), members }.encode_to_vec()
            }
            // Responses to removals, updates and promotions have the same fields.
            None => MemberListResponse { header: self.header, members }.encode_to_vec(),
        })
    }
}

impl Answer for AlarmResponse {
    fn simple(&self, out: &mut Out<'_>) {
        for alarm in &self.alarms {
            out.line(format_args!("memberID:{}  alarm:{}", alarm.member_id, alarm.alarm().as_str_name()));
        }
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.header.as_ref());
            object.list("alarms", &self.alarms, |out, alarm| {
                Object::write(out, |object| {
                    object.value("memberID", alarm.member_id);
                    object.value("alarm", alarm.alarm);
                });
            });
        });
    }

    fn fields(&self, out: &mut Out<'_>) -> Result<(), Unsupported> {
        fields::header(out, self.header.as_ref());
        for alarm in &self.alarms {
            fields::id(out, "MemberID", alarm.member_id);
            out.line(format_args!("\"AlarmType\" : {}\n", alarm.alarm().as_str_name()));
        }
        Ok(())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

/// Result of a downgrade command: `validate`, `enable` or `cancel`.
#[derive(Clone, Debug)]
pub(crate) struct Downgraded {
    pub(crate) step: &'static str,
    pub(crate) answer: DowngradeResponse,
}

impl Answer for Downgraded {
    fn simple(&self, out: &mut Out<'_>) {
        out.line(format_args!("Downgrade {} success, cluster version {}", self.step, self.answer.version));
    }

    fn json(&self, out: &mut Out<'_>) {
        Object::write(out, |object| {
            object.header(self.answer.header.as_ref());
            object.text("version", &self.answer.version);
        });
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.answer.encode_to_vec())
    }
}
