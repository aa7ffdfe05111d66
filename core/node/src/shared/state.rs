//! The part of `State` that a member and a read replica answer alike.

/// Implements the methods of `State` that need only the field `shared`.
macro_rules! delegate_state {
    () => {
        fn header(&self, revision: i64) -> stanchion_api::etcdserverpb::ResponseHeader {
            self.shared.header(revision)
        }

        fn versions(&self) -> stanchion_member::Versions {
            self.shared.versions()
        }

        fn alarms(&self) -> Vec<stanchion_api::etcdserverpb::AlarmMember> {
            self.shared.alarms()
        }

        fn audit_log(&self) -> Option<stanchion_observe::audit::AuditLog> {
            self.shared.audit.clone()
        }

        fn next_id(&self) -> u64 {
            self.shared.next_id()
        }

        fn auth_is_enabled(&self) -> bool {
            self.shared.access.is_enabled()
        }

        fn user(&self, caller: &stanchion_member::Caller) -> Option<std::sync::Arc<str>> {
            self.shared.access.user(caller)
        }

        fn identify(
            &self,
            caller: &stanchion_member::Caller,
        ) -> Result<Option<stanchion_member::Identity>, stanchion_member::refusal::RpcError> {
            self.shared.access.identify(caller)
        }
    };
}

pub(crate) use delegate_state;
