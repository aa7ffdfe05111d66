//! Clients with their own users, and an administrator who continually changes users and permissions.
//!
//! The member that receives a request determines its user, as in the server. All other clients and the
//! members act as `root`. The expected permissions are in `check::access`.

use prost::Message as _;
use stanchion_api::raft_request::RequestKind;
use stanchion_api::{authpb, etcdserverpb as pb};
use stanchion_auth::{AuthInfo, Error};

use super::World;
use super::load::{Ask, Asker};
use super::node::Node;
use super::queue::Event;
use crate::check::ROOT;

/// Number of the administrator; all other numbers are users.
const ADMINISTRATOR: usize = 0;
const ROLES: [&str; 3] = ["r0", "r1", "r2"];
/// Ranges of the permissions that roles may get. First keys are unique.
const RANGES: [[&str; 2]; 4] = [["k", "k02"], ["k01", "k08"], ["k03", ""], ["k08", "l"]];

fn name_of(n: usize) -> String {
    format!("user{n}")
}

impl World {
    /// Schedules the first operations of the users and the administrator.
    pub(super) fn add_users(&mut self) {
        (0..self.scenario.users).for_each(|n| self.queue.plan(1_000_000, Event::User(n)));
    }

    /// Starts the next operation of a user or the administrator.
    pub(super) fn user_turn(&mut self, n: usize) {
        let Some(candidates) = self.candidates(Event::User(n)) else { return };
        let slot = *self.user_random.pick(&candidates);
        let op = self.number();
        let ask = if n == ADMINISTRATOR { self.draw_change() } else { self.draw_access(n, op) };
        let takes = 50 + self.user_random.below(1000);
        self.ask(op, Asker::User(n), slot, ask, None, takes);
    }

    /// Schedules the next operation after a pause, regardless of the result.
    pub(super) fn user_goes_on(&mut self, n: usize) {
        let think =
            if self.finish.is_some() { 100_000 } else { self.scenario.think_us.clamp(20_000, 200_000) };
        let at = self.now + self.user_random.below(2 * think) + 1;
        self.queue.plan(at, Event::User(n));
    }

    /// Draws a change of users or permissions. While access control is disabled, returns the next step to
    /// enable it.
    fn draw_change(&mut self) -> Ask {
        let access = self.ledger.access();
        if !access.enabled {
            let (kind, request) = match access.users.get(ROOT) {
                None => (RequestKind::AuthUserAdd, add_user(ROOT)),
                Some(roles) if !roles.contains(ROOT) => (RequestKind::AuthUserGrantRole, grant(ROOT, ROOT)),
                Some(_) => (RequestKind::AuthEnable, Vec::new()),
            };
            return Ask::Write(kind, request.into());
        }
        let user = name_of(1 + self.user_random.below(self.scenario.users as u64) as usize);
        let role = *self.user_random.pick(&ROLES);
        let [key, range_end] = *self.user_random.pick(&RANGES);
        let (kind, request) = match self.user_random.below(100) {
            0..15 => (RequestKind::AuthUserAdd, add_user(&user)),
            15..30 => {
                (RequestKind::AuthRoleAdd, pb::AuthRoleAddRequest { name: role.into() }.encode_to_vec())
            }
            30..50 => (RequestKind::AuthUserGrantRole, grant(&user, role)),
            50..75 => {
                let perm_type = *self.user_random.pick(&[0, 1, 2, 2]);
                let perm = authpb::Permission { perm_type, key: key.into(), range_end: range_end.into() };
                let request = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) };
                (RequestKind::AuthRoleGrantPermission, request.encode_to_vec())
            }
            75..85 => {
                let (role, key, range_end) = (role.into(), key.into(), range_end.into());
                let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
                (RequestKind::AuthRoleRevokePermission, request.encode_to_vec())
            }
            85..92 => {
                let request = pb::AuthUserRevokeRoleRequest { name: user, role: role.into() };
                (RequestKind::AuthUserRevokeRole, request.encode_to_vec())
            }
            92..95 => (RequestKind::AuthUserDelete, pb::AuthUserDeleteRequest { name: user }.encode_to_vec()),
            95..98 => {
                let request = pb::AuthRoleDeleteRequest { role: role.into() };
                (RequestKind::AuthRoleDelete, request.encode_to_vec())
            }
            _ => (RequestKind::AuthDisable, Vec::new()),
        };
        Ask::Write(kind, request.into())
    }

    /// Draws a read or write of a user, which may be forbidden.
    fn draw_access(&mut self, n: usize, op: u64) -> Ask {
        let key = format!("k{:02}", self.user_random.below(12));
        let end = if self.user_random.chance(0.3) { "k12" } else { "" };
        let prev_kv = self.user_random.chance(0.3);
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: format!("user {n}, #{op}").into(),
            prev_kv,
            ..Default::default()
        };
        match self.user_random.below(100) {
            0..30 => Ask::Write(RequestKind::Put, put.encode_to_vec().into()),
            30..40 => {
                let request = pb::DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv };
                Ask::Write(RequestKind::DeleteRange, request.encode_to_vec().into())
            }
            40..50 => {
                let put = pb::request_op::Request::RequestPut(put);
                let txn = super::load::if_created_at(&key.into(), 0, put);
                Ask::Write(RequestKind::Txn, txn.encode_to_vec().into())
            }
            _ => Ask::Read(key.into(), end.into(), self.user_random.chance(0.7)),
        }
    }

    /// Returns the request header that a member creates for a client's request.
    pub(super) fn header(&self, node: &Node, op: u64, by: Asker) -> pb::RequestHeader {
        let auth = node.applier().auth();
        let (username, auth_revision) = match by {
            _ if self.scenario.users == 0 => Default::default(),
            Asker::User(n) if n != ADMINISTRATOR && auth.is_enabled() => (name_of(n), auth.revision()),
            Asker::User(n) if n != ADMINISTRATOR => Default::default(),
            _ => root(),
        };
        pb::RequestHeader { id: op, username, auth_revision }
    }

    /// Returns the header for a member's own proposals, which run as `root`.
    pub(super) fn own_header(&self, op: u64) -> pb::RequestHeader {
        let (username, auth_revision) = if self.scenario.users == 0 { Default::default() } else { root() };
        pb::RequestHeader { id: op, username, auth_revision }
    }

    /// Checks whether the member's current permissions allow a client to read a range.
    pub(super) fn lets_read(&self, node: &Node, by: Asker, key: &[u8], end: &[u8]) -> Result<(), Error> {
        let header = self.header(node, 0, by);
        let info = AuthInfo { username: &header.username, revision: header.auth_revision };
        node.applier().auth().check_read(info, key, end)
    }

    /// Compares a member's permission decision for a read with the model at the member's applied index.
    pub(super) fn check_decision(
        &self,
        node: &Node,
        (op, by): (u64, Asker),
        (key, end): (&[u8], &[u8]),
        found: Result<(), Error>,
    ) -> Result<(), String> {
        let header = self.header(node, op, by);
        let index = node.applier().applied().index;
        let expected = self.ledger.access_at(index).read((&header.username, header.auth_revision), key, end);
        if found == expected {
            return Ok(());
        }
        Err(format!(
            "#{op} of {:?} reads {:?} behind entry {index}: {found:?}, expected {expected:?}",
            header.username,
            String::from_utf8_lossy(key)
        ))
    }
}

/// The maximum auth revision keeps requests of `root` valid after any permission change. Ordinary clients and
/// members must not depend on users.
fn root() -> (String, u64) {
    (ROOT.to_owned(), u64::MAX)
}

fn add_user(name: &str) -> Vec<u8> {
    let hashed_password = "aGFzaA==".to_owned();
    pb::AuthUserAddRequest { name: name.to_owned(), hashed_password, ..Default::default() }.encode_to_vec()
}

fn grant(user: &str, role: &str) -> Vec<u8> {
    pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() }.encode_to_vec()
}
