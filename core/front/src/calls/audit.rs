//! Audit records of calls: selects the calls to record and describes their requests. Records contain names
//! and keys, never values or passwords.

use std::any::Any;
use std::sync::Arc;

use stanchion_api::etcdserverpb as pb;
use stanchion_api::etcdserverpb::request_op::Request as Op;
use stanchion_api::keys::prefix_end;
use stanchion_api::{authpb, v3electionpb as el, v3lockpb as lk};
use tonic::Code;

use crate::Front;
use crate::calls::admission::{Call, CallInfo};
use crate::calls::check;
use crate::calls::route::Route;
use crate::connection::origin::Origin;
use stanchion_member::Caller;
use stanchion_member::refusal::{AUDIT_LOG_FULL, RpcError};
use stanchion_observe::audit::{AuditLog, Effect, Facts, Pending};

impl Front {
    /// Same as [`admit`](Self::admit), and starts the audit record if the call needs one. Rejected calls are
    /// recorded, too.
    pub(crate) async fn admit_recorded(
        self: &Arc<Self>,
        call_info: CallInfo<'_>,
        route: Route,
        kind: &'static str,
        request: &(dyn Any + Sync),
        line: &mut Option<Pending>,
    ) -> Result<Call, RpcError> {
        let Some(audit) = self.audit.as_ref().filter(|audit| audit.records(effect(route, request))) else {
            return self.admit(call_info, route, kind, request).await;
        };
        let (caller, origin) = (call_info.caller.clone(), call_info.requester.origin.clone());
        let admitted = self.admit(call_info, route, kind, request).await;
        // Boxed, so that the futures of calls without a record stay small.
        *line = Box::pin(self.begin_line(audit, facts(route.path, request), &caller, &origin)).await?;
        admitted
    }

    /// Returns the audit log if it records requests with this effect.
    pub(crate) fn audit_of(&self, effect: Effect) -> Option<&AuditLog> {
        self.audit.as_ref().filter(|audit| audit.records(effect))
    }

    /// Starts the audit record of a request before it has any effect. Returns `None` if its line is dropped.
    pub(crate) async fn begin_line(
        &self,
        audit: &AuditLog,
        facts: Facts,
        caller: &Caller,
        origin: &Origin,
    ) -> Result<Option<Pending>, RpcError> {
        let facts = self.with_client(facts, caller, origin);
        audit.begin(&facts, self.limits.request_timeout).await.map_err(|_| AUDIT_LOG_FULL)
    }

    /// Completes an audit record. `revision` is that of the response, or 0 for the store's current one.
    pub(crate) fn end_line(&self, line: Option<Pending>, code: Code, revision: i64) {
        if let (Some(line), Some(audit)) = (line, &self.audit) {
            let revision = if revision == 0 { self.backend.standing().revision } else { revision };
            audit.end(line, code as i32, revision);
        }
    }

    /// Starts the audit record of a new watcher, if it needs one.
    pub(crate) fn begin_watcher(
        &self,
        caller: &Caller,
        origin: &Origin,
        request: &pb::WatchCreateRequest,
    ) -> Result<Option<Pending>, RpcError> {
        let Some(audit) = self.audit_of(Effect::Nothing) else { return Ok(None) };
        let facts = self.with_client(facts("/etcdserverpb.Watch/Watch", request), caller, origin);
        audit.try_begin(&facts).map_err(|_| AUDIT_LOG_FULL)
    }

    /// Adds the user and the address of the client.
    fn with_client(&self, mut facts: Facts, caller: &Caller, origin: &Origin) -> Facts {
        facts.address = origin.address().to_owned();
        facts.user = match caller {
            Caller::CommonName(name) => name.to_string(),
            Caller::Anonymous => String::new(),
            caller => match self.backend.identify(caller) {
                Ok(Some(identity)) => identity.username.to_string(),
                // The call is rejected, or authentication is disabled.
                Ok(None) | Err(_) => String::new(),
            },
        };
        facts
    }
}

/// Collects the facts about a call that its request has.
fn facts(path: &'static str, request: &dyn Any) -> Facts {
    let mut facts = Facts::new(path);
    describe(request, &mut facts);
    facts
}

/// Returns the kind of change that a request of this method can cause.
pub(crate) fn effect(route: Route, request: &dyn Any) -> Effect {
    let reads = match request.downcast_ref::<pb::TxnRequest>() {
        Some(txn) => check::is_read_only(txn),
        None => request.downcast_ref::<pb::AlarmRequest>().is_some_and(|alarm| alarm.action == 0),
    };
    if reads { Effect::Nothing } else { route.effect }
}

/// Casts the request to each type in turn and runs the expression of the first match.
macro_rules! describe {
    ($request:ident, $facts:ident; $($(#[$note:meta])* $type:path => |$of:ident| $add:expr;)*) => {
        $($(#[$note])* if let Some($of) = $request.downcast_ref::<$type>() {
            $add;
            return;
        })*
    };
}

/// Adds the names and keys of a request.
fn describe(request: &dyn Any, facts: &mut Facts) {
    let hex = |id: u64| format!("{id:x}");
    let lease = |id: i64| format!("{id:x}");
    describe! { request, facts;
        pb::RangeRequest => |r| facts.add_range(&r.key, &r.range_end);
        pb::PutRequest => |r| facts.add_range(&r.key, b"");
        pb::DeleteRangeRequest => |r| facts.add_range(&r.key, &r.range_end);
        pb::TxnRequest => |r| describe_txn(r, facts);
        pb::WatchCreateRequest => |r| facts.add_range(&r.key, &r.range_end);
        pb::CompactionRequest => |r| facts.add("compact_revision", &r.revision.to_string());
        pb::LeaseGrantRequest => |r| facts.add("lease", &lease(r.id));
        pb::LeaseRevokeRequest => |r| facts.add("lease", &lease(r.id));
        pb::LeaseTimeToLiveRequest => |r| facts.add("lease", &lease(r.id));
        pb::AlarmRequest => |r| *facts = stanchion_member::audit::alarm(r);
        pb::MoveLeaderRequest => |r| facts.add("member", &hex(r.target_id));
        pb::DowngradeRequest => |r| facts.add("version", &r.version);
        pb::MemberAddRequest => |r| facts.add("peer_urls", &r.peer_ur_ls.join(","));
        pb::MemberRemoveRequest => |r| facts.add("member", &hex(r.id));
        pb::MemberPromoteRequest => |r| facts.add("member", &hex(r.id));
        pb::MemberUpdateRequest => |r| {
            facts.add("member", &hex(r.id));
            facts.add("peer_urls", &r.peer_ur_ls.join(","));
        };
        pb::AuthenticateRequest => |r| facts.add("target_user", &r.name);
        pb::AuthUserAddRequest => |r| facts.add("target_user", &r.name);
        pb::AuthUserGetRequest => |r| facts.add("target_user", &r.name);
        pb::AuthUserDeleteRequest => |r| facts.add("target_user", &r.name);
        pb::AuthUserChangePasswordRequest => |r| facts.add("target_user", &r.name);
        pb::AuthUserGrantRoleRequest => |r| {
            facts.add("target_user", &r.user);
            facts.add("role", &r.role);
        };
        pb::AuthUserRevokeRoleRequest => |r| {
            facts.add("target_user", &r.name);
            facts.add("role", &r.role);
        };
        pb::AuthRoleAddRequest => |r| facts.add("role", &r.name);
        pb::AuthRoleGetRequest => |r| facts.add("role", &r.role);
        pb::AuthRoleDeleteRequest => |r| facts.add("role", &r.role);
        pb::AuthRoleGrantPermissionRequest => |r| {
            facts.add("role", &r.name);
            if let Some(permission) = &r.perm {
                let kind = authpb::permission::Type::try_from(permission.perm_type);
                facts.add("permission", kind.map_or("UNKNOWN", |kind| kind.as_str_name()));
                facts.add_range(&permission.key, &permission.range_end);
            }
        };
        pb::AuthRoleRevokePermissionRequest => |r| {
            facts.add("role", &r.role);
            facts.add_range(&r.key, &r.range_end);
        };
        lk::LockRequest => |r| describe_name(&r.name, facts);
        lk::UnlockRequest => |r| facts.add_range(&r.key, b"");
        el::CampaignRequest => |r| describe_name(&r.name, facts);
        el::LeaderRequest => |r| describe_name(&r.name, facts);
        el::ProclaimRequest => |r| describe_leader(r.leader.as_ref(), facts);
        el::ResignRequest => |r| describe_leader(r.leader.as_ref(), facts);
    }
}

/// Describes both branches, because the outcome of the comparison is not known yet.
fn describe_txn(txn: &pb::TxnRequest, facts: &mut Facts) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Op::RequestRange(r)) => facts.add_range(&r.key, &r.range_end),
            Some(Op::RequestPut(r)) => facts.add_range(&r.key, b""),
            Some(Op::RequestDeleteRange(r)) => facts.add_range(&r.key, &r.range_end),
            Some(Op::RequestTxn(r)) => describe_txn(r, facts),
            None => {}
        }
    }
}

/// Describes a lock or an election, which consists of the keys with its name as prefix.
fn describe_name(name: &[u8], facts: &mut Facts) {
    let prefix = check::name_prefix(name);
    facts.add_range(&prefix, &prefix_end(&prefix));
}

fn describe_leader(leader: Option<&el::LeaderKey>, facts: &mut Facts) {
    if let Some(leader) = leader {
        facts.add_range(&leader.key, b"");
    }
}
