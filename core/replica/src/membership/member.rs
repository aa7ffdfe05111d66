//! A member, and its JSON form in configuration changes.

use serde::{Deserialize, Serialize};

/// A member of the cluster, as the store has it.
pub use stanchion_mvcc::schema::MemberRecord as Member;

/// Context of a configuration change that adds, promotes or updates a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeContext {
    /// New state of the member.
    #[serde(flatten)]
    pub member: Member,
    /// Whether the change promotes a learner. The other fields of `member` are then ignored.
    #[serde(rename = "isPromote", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_promote: bool,
}

impl ChangeContext {
    /// Encodes the context.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a member has a JSON form")
    }

    /// Decodes the context.
    ///
    /// # Errors
    /// Text of the JSON parser.
    pub fn from_json(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|e| e.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_promotion() {
        let context = ChangeContext::from_json(br#"{"id":5,"peerURLs":null,"isPromote":true}"#).unwrap();
        assert!(context.is_promote && context.member.peer_urls.is_empty());
        assert!(ChangeContext::from_json(b"{\"id\":-1}").is_err());
    }
}
