//! Search for a chain from a certificate to a trusted one.

use time::OffsetDateTime;

use super::certificate::Certificate;
use super::extensions::Role;
use super::pool::Pool;
use super::refusal::Refusal;
use super::{constraints, policies};

/// Largest number of authorities that are tried for one certificate, including those that turn out to be the wrong ones.
/// A peer chooses the intermediate certificates, and each attempt may verify a signature. Usual chains need one to three
/// attempts. Go has the same limit.
const ATTEMPTS_MAX: u32 = 100;

/// Verifies a certificate: it must be trusted itself, or signed by a chain of authorities that ends with a trusted one.
/// The intermediate authorities need not be trusted. Returns the chain.
pub(crate) fn verify<'a>(
    certificate: &'a Certificate,
    intermediates: &'a Pool,
    trusted: &'a Pool,
    role: Role,
    now: OffsetDateTime,
) -> Result<Vec<&'a Certificate>, Refusal> {
    check_alone(certificate, now)?;
    if certificate.key.kind.is_none() {
        return Err(Refusal::UnsupportedKey);
    }
    let mut chain = vec![certificate];
    if trusted.contains(certificate) {
        return check_complete(&chain, role).map(|()| chain);
    }
    let mut search =
        Search { trusted, intermediates, role, now, attempts: 0, refusal: None, unfit_authority: None };
    if search.extend(&mut chain)? { Ok(chain) } else { Err(search.reason()) }
}

/// A search in depth.
struct Search<'a> {
    trusted: &'a Pool,
    intermediates: &'a Pool,
    role: Role,
    now: OffsetDateTime,
    attempts: u32,
    /// Why the first complete chain was refused.
    refusal: Option<Refusal>,
    /// The first authority that was refused, and the reason.
    unfit_authority: Option<(String, Box<Refusal>)>,
}

impl<'a> Search<'a> {
    /// Appends authorities until the chain is complete and valid. Returns false if none leads to a valid chain.
    fn extend(&mut self, chain: &mut Vec<&'a Certificate>) -> Result<bool, Refusal> {
        let Some(last) = chain.last().copied() else { return Ok(false) };
        for (is_trusted, pool) in [(true, self.trusted), (false, self.intermediates)] {
            for issuer in pool.issuers(last) {
                self.attempts += 1;
                if self.attempts > ATTEMPTS_MAX {
                    return Err(Refusal::TooManyChains);
                }
                if !self.accepts(issuer, is_trusted, chain) {
                    continue;
                }
                chain.push(issuer);
                let is_valid = if is_trusted { self.completes(chain) } else { self.extend(chain)? };
                if is_valid {
                    return Ok(true);
                }
                chain.pop();
            }
        }
        Ok(false)
    }

    /// Whether the authority may be the next one of the chain.
    fn accepts(&mut self, issuer: &Certificate, is_trusted: bool, chain: &[&Certificate]) -> bool {
        if chain.iter().any(|known| is_same_authority(known, issuer)) {
            return false;
        }
        let checked = check_issuer(issuer, chain).and_then(|()| check_alone(issuer, self.now));
        // Only trusted authorities may lack the extension, as those of version 1 do.
        let is_known = is_trusted || issuer.extensions.basic_constraints.is_some();
        let checked = checked.and(if is_known { Ok(()) } else { Err(Refusal::NoAuthority) });
        let Err(reason) = checked else { return true };
        self.unfit_authority.get_or_insert_with(|| (issuer.label(), Box::new(reason)));
        false
    }

    /// Whether the whole chain is valid.
    fn completes(&mut self, chain: &[&Certificate]) -> bool {
        let Err(reason) = check_complete(chain, self.role) else { return true };
        self.refusal.get_or_insert(reason);
        false
    }

    /// The reason for a failed search.
    fn reason(self) -> Refusal {
        self.refusal.unwrap_or(Refusal::UnknownAuthority { unfit: self.unfit_authority })
    }
}

/// Checks a certificate without regard to others.
fn check_alone(certificate: &Certificate, now: OffsetDateTime) -> Result<(), Refusal> {
    if certificate.extensions.has_unknown_critical {
        return Err(Refusal::UnknownExtension);
    }
    if now < certificate.not_before {
        return Err(Refusal::NotYetValid { now, begin: certificate.not_before });
    }
    if now > certificate.not_after {
        return Err(Refusal::Expired { now, end: certificate.not_after });
    }
    Ok(())
}

/// Checks that an authority has signed the last certificate of the chain, and that it may do so.
fn check_issuer(issuer: &Certificate, chain: &[&Certificate]) -> Result<(), Refusal> {
    let constraints = issuer.extensions.basic_constraints;
    // Certificates before version 3 cannot say whether they belong to an authority.
    let is_authority = constraints.map_or(issuer.version < 3, |constraints| constraints.is_authority);
    if !is_authority || issuer.extensions.may_not_sign_certificates {
        return Err(Refusal::NoAuthority);
    }
    let has_signed = |signed: &&Certificate| {
        signed.scheme.is_some_and(|scheme| issuer.key.has_signed(scheme, &signed.body, &signed.signature))
    };
    if !chain.last().is_some_and(has_signed) {
        return Err(Refusal::WrongSignature);
    }
    // The first certificate of the chain does not count.
    let below = chain.len() as u64 - 1;
    match constraints.and_then(|constraints| constraints.path_len_max) {
        Some(max) if below > max => Err(Refusal::TooManyIntermediates),
        _ => Ok(()),
    }
}

/// Checks the limits of all authorities of a chain for the certificates below them.
fn check_complete(chain: &[&Certificate], role: Role) -> Result<(), Refusal> {
    // An authority with certain purposes can only issue certificates for these.
    if !chain.iter().all(|certificate| certificate.extensions.permits(role)) {
        return Err(Refusal::WrongUsage);
    }
    if !policies::allow(chain) {
        return Err(Refusal::WrongPolicy);
    }
    constraints::check(chain)
}

impl Certificate {
    /// Whether certificates would be accepted that the owner of this one signs. It is the first of a valid chain.
    pub(crate) fn may_sign_below(&self, chain: &[&Certificate]) -> bool {
        let constraints = |certificate: &Certificate| certificate.extensions.basic_constraints;
        let is_authority = constraints(self).is_some_and(|constraints| constraints.is_authority);
        let allows = |(below, authority): (usize, &&Certificate)| {
            let max = constraints(authority).and_then(|constraints| constraints.path_len_max);
            max.is_none_or(|max| below as u64 <= max)
        };
        is_authority
            && !self.extensions.may_not_sign_certificates
            && chain.iter().enumerate().skip(1).all(allows)
    }
}

/// Whether two certificates stand for the same authority. One that two others have signed mutually would otherwise occur
/// again and again.
fn is_same_authority(one: &Certificate, other: &Certificate) -> bool {
    one.subject == other.subject && one.key == other.key && one.names().encoded == other.names().encoded
}
