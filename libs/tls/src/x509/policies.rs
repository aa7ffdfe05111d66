//! Certificate policies (RFC 5280, section 6.1, as changed by RFC 9618).
//!
//! Any policy is acceptable here. The policies of a chain therefore only matter if an authority demands that there is one
//! which all certificates below it share.

use std::collections::{HashMap, HashSet};

use der::Tag;

use super::certificate::Certificate;
use super::values::{Malformed, Values, field, number};

/// The identifier `anyPolicy`, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// An encoded object identifier.
type Id = Vec<u8>;

/// The extensions of a certificate for policies.
#[derive(Clone, Debug, Default)]
pub(super) struct Policies {
    policies: HashSet<Id>,
    /// Policies of an authority, and those that certificates below it have instead.
    mappings: Vec<(Id, Id)>,
    /// Number of certificates after which a policy is necessary.
    require_explicit: Option<u64>,
    /// Number of certificates after which mappings are forbidden.
    inhibit_mapping: Option<u64>,
    /// Number of certificates after which `anyPolicy` does not count.
    pub(super) inhibit_any: Option<u64>,
}

impl Policies {
    pub(super) fn read_policies(&mut self, mut value: Values<'_>) -> Result<(), Malformed> {
        let mut list = value.inside(Tag::Sequence)?;
        while !list.is_empty() {
            let id = list.inside(Tag::Sequence)?.long_identifier()?;
            if !self.policies.insert(id.to_vec()) {
                return Err(list.error());
            }
        }
        Ok(())
    }

    pub(super) fn read_mappings(&mut self, mut value: Values<'_>) -> Result<(), Malformed> {
        let mut list = value.inside(Tag::Sequence)?;
        while !list.is_empty() {
            let mut mapping = list.inside(Tag::Sequence)?;
            let above = mapping.take(Tag::ObjectIdentifier)?.to_vec();
            self.mappings.push((above, mapping.take(Tag::ObjectIdentifier)?.to_vec()));
        }
        Ok(())
    }

    pub(super) fn read_constraints(&mut self, mut value: Values<'_>) -> Result<(), Malformed> {
        let mut fields = value.inside(Tag::Sequence)?;
        for (tag, skip) in [(0, &mut self.require_explicit), (1, &mut self.inhibit_mapping)] {
            if let Some(content) = fields.take_if(field(tag, false))? {
                *skip = Some(number(content).ok_or(fields.error())?);
            }
        }
        Ok(())
    }
}

/// Number of further certificates until a rule applies.
struct Countdown(u64);

impl Countdown {
    fn is_over(&self) -> bool {
        self.0 == 0
    }

    fn step(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    fn lower(&mut self, to: Option<u64>) {
        self.0 = self.0.min(to.unwrap_or(u64::MAX));
    }
}

/// Valid policies at one place of a chain, each with those that may follow it in the next certificate.
///
/// RFC 9618 has a graph of all places. If any policy is acceptable, only its last places matter.
type Valid = HashMap<Id, HashSet<Id>>;

/// Whether the policies of a chain allow it. The first certificate is the one that is verified.
pub(super) fn allow(chain: &[&Certificate]) -> bool {
    let Some((_, below_root)) = chain.split_last() else { return false };
    let never = chain.len() as u64;
    let (mut explicit, mut mapping, mut any) = (Countdown(never), Countdown(never), Countdown(never));
    // Absent after a certificate without policies.
    let mut valid = Some(Valid::from([(ANY.to_vec(), HashSet::from([ANY.to_vec()]))]));
    for (place, certificate) in below_root.iter().enumerate().rev() {
        let policies = &certificate.extensions.policies;
        let is_last = place == 0;
        let is_self_issued = certificate.issuer == certificate.subject;
        valid = valid.filter(|_| !policies.policies.is_empty());
        if explicit.is_over() && valid.is_none() {
            return false;
        }
        if let Some(above) = valid.take() {
            let has_any = !any.is_over() || (!is_last && is_self_issued);
            let mut next = follow(&above, &policies.policies, has_any);
            if !is_last && !map(&mut next, &policies.mappings, !mapping.is_over()) {
                return false;
            }
            valid = Some(next);
        }
        if is_last {
            explicit.step();
            explicit.lower(policies.require_explicit.filter(|skip| *skip == 0));
            break;
        }
        if !is_self_issued {
            [&mut explicit, &mut mapping, &mut any].into_iter().for_each(Countdown::step);
        }
        explicit.lower(policies.require_explicit);
        mapping.lower(policies.inhibit_mapping);
        any.lower(policies.inhibit_any);
    }
    !explicit.is_over() || valid.is_some_and(|valid| !valid.is_empty())
}

/// The policies of a certificate that are valid below those of its issuer.
fn follow(above: &Valid, policies: &HashSet<Id>, has_any: bool) -> Valid {
    let expected: HashSet<&Id> = above.values().flatten().collect();
    let itself = |id: &Id| (id.clone(), HashSet::from([id.clone()]));
    let is_valid = |id: &&Id| id.as_slice() != ANY && (expected.contains(id) || above.contains_key(ANY));
    let mut valid: Valid = policies.iter().filter(is_valid).map(itself).collect();
    if has_any && policies.contains(ANY) {
        for id in expected {
            valid.entry(id.clone()).or_insert_with(|| HashSet::from([id.clone()]));
        }
    }
    valid
}

/// Replaces the policies that may follow by those of the mappings. Tells whether the mappings are valid.
fn map(valid: &mut Valid, mappings: &[(Id, Id)], is_permitted: bool) -> bool {
    if !is_permitted {
        mappings.iter().for_each(|(above, _)| drop(valid.remove(above)));
        return true;
    }
    let mut below: HashMap<&Id, HashSet<Id>> = HashMap::new();
    for (above, id) in mappings {
        if above == ANY || id == ANY {
            return false;
        }
        below.entry(above).or_default().insert(id.clone());
    }
    let has_any = valid.contains_key(ANY);
    for (above, ids) in below {
        if has_any || valid.contains_key(above) {
            valid.insert(above.clone(), ids);
        }
    }
    true
}
