//! A set of certificates that is searched by subject.

use std::collections::HashMap;

use super::certificate::Certificate;

/// A set of certificates.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    by_subject: HashMap<Vec<u8>, Vec<Certificate>>,
}

impl Pool {
    /// Adds a certificate, unless the pool has it.
    pub(crate) fn add(&mut self, certificate: Certificate) {
        if !self.contains(&certificate) {
            self.by_subject.entry(certificate.subject.clone()).or_default().push(certificate);
        }
    }

    pub(crate) fn contains(&self, certificate: &Certificate) -> bool {
        let mut same_name = self.by_subject.get(&certificate.subject).into_iter().flatten();
        same_name.any(|known| known.encoded == certificate.encoded)
    }

    pub(crate) fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.by_subject.values().flatten()
    }

    /// Certificates that may have signed this one, the most likely ones first: those with the key that it names, and then
    /// those for which this is unknown.
    pub(super) fn issuers(&self, certificate: &Certificate) -> Vec<&Certificate> {
        let found = self.by_subject.get(&certificate.issuer).into_iter().flatten();
        let mut issuers: Vec<&Certificate> = found.collect();
        let wanted = &certificate.extensions.authority_key_id;
        issuers.sort_by_key(|issuer| {
            let known = &issuer.extensions.subject_key_id;
            if known == wanted { 0 } else { 1 + u8::from(!known.is_empty() && !wanted.is_empty()) }
        });
        issuers
    }
}
