//! Signatures of RSA keys with 1024 to 2047 bits, for which `ring` has no algorithm (RFC 8017, section 8).
//!
//! Messages, public keys and signatures are public. The time may therefore depend on them.

use crypto_bigint::modular::{FixedMontyForm, FixedMontyParams};
use crypto_bigint::{Odd, U64, U2048};

use super::key::PublicKey;
use super::scheme::{Hash, Padding};

/// Whether the owner of the key has signed the message.
pub(super) fn has_signed(
    key: &PublicKey,
    padding: Padding,
    hash: Hash,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let (Some(bits), Some((modulus, exponent))) = (key.rsa_bits(), key.rsa_parts()) else { return false };
    let Some(encoded) = power(signature, exponent, modulus) else { return false };
    let digest = hash.digest(message);
    match padding {
        Padding::Pkcs1 => pkcs1(hash, &digest, modulus.len()).is_some_and(|expected| expected == encoded),
        Padding::Pss => is_pss(hash, &digest, &encoded, bits - 1),
    }
}

/// `signature` to the power of `exponent`, with the length of `modulus`.
fn power(signature: &[u8], exponent: &[u8], modulus: &[u8]) -> Option<Vec<u8>> {
    let (base, odd) = (wide(signature)?, Odd::new(wide(modulus)?).into_option()?);
    if signature.len() != modulus.len() || base >= *odd.as_ref() {
        return None;
    }
    let base = FixedMontyForm::new(&base, &FixedMontyParams::new_vartime(odd));
    let result = base.pow_vartime(&U64::from_u64(exponent_of(exponent)?)).retrieve().to_be_bytes();
    Some(result.as_slice()[U2048::BYTES - modulus.len()..].to_vec())
}

/// The public exponent. As in Go, it must be odd and have less than 32 bits.
pub(super) fn exponent_of(octets: &[u8]) -> Option<u64> {
    let exponent = u64::from(u32::from_be_bytes(extended(octets)?));
    (exponent > 1 && exponent < 1 << 31 && exponent % 2 == 1).then_some(exponent)
}

/// An integer from its bytes, unless it is too large.
pub(super) fn wide(octets: &[u8]) -> Option<U2048> {
    extended::<{ U2048::BYTES }>(octets).map(|octets| U2048::from_be_slice(&octets))
}

/// Puts zeros before `octets`. Absent if there are more than `N`.
fn extended<const N: usize>(octets: &[u8]) -> Option<[u8; N]> {
    let mut all = [0; N];
    all[N.checked_sub(octets.len())?..].copy_from_slice(octets);
    Some(all)
}

/// The only valid encoding of a digest with padding of PKCS #1 v1.5, in `len` bytes (section 9.2).
pub(super) fn pkcs1(hash: Hash, digest: &[u8], len: usize) -> Option<Vec<u8>> {
    let identifier = hash.identifier();
    let (id, digest_len) = (identifier.as_bytes(), digest.len() as u8);
    let id_len = id.len() as u8;
    // The structure `DigestInfo`. All its lengths are below 128.
    let mut info = vec![0x30, id_len + digest_len + 8, 0x30, id_len + 4, 0x06, id_len];
    info.extend_from_slice(id);
    info.extend_from_slice(&[0x05, 0, 0x04, digest_len]);
    info.extend_from_slice(digest);
    let filling = len.checked_sub(info.len() + 3).filter(|filling| *filling >= 8)?;
    let mut encoded = vec![0, 1];
    encoded.resize(2 + filling, 0xff);
    encoded.push(0);
    encoded.append(&mut info);
    Some(encoded)
}

/// Checks the padding PSS (section 9.1.2). `bits` is the length of the encoded message.
fn is_pss(hash: Hash, digest: &[u8], encoded: &[u8], bits: usize) -> bool {
    // If the length of the key is a multiple of 8 plus 1, the first byte is a zero that does not belong to the message.
    let (unused, message) = encoded.split_at(encoded.len() - bits.div_ceil(8));
    let [content @ .., 0xbc] = message else { return false };
    let Some(masked_len) = content.len().checked_sub(hash.len()) else { return false };
    let (masked, check) = content.split_at(masked_len);
    // The bits of the first byte that belong to the message.
    let first = 0xff >> (message.len() * 8 - bits);
    if unused.iter().any(|byte| *byte != 0) || masked.first().is_none_or(|byte| byte & !first != 0) {
        return false;
    }
    let mut block: Vec<u8> = masked.iter().zip(mask(hash, check, masked_len)).map(|(a, b)| a ^ b).collect();
    block[0] &= first;
    let Some(filling) = masked_len.checked_sub(hash.len() + 1) else { return false };
    let (filling, salt) = block.split_at(filling);
    let [1, salt @ ..] = salt else { return false };
    filling.iter().all(|byte| *byte == 0) && hash.digest(&[&[0; 8], digest, salt].concat()) == check
}

/// Encodes a digest with the padding PSS (section 9.1.1). `bits` is the length of the encoded message, and `salt` is as long
/// as the digest.
pub(super) fn pss(hash: Hash, digest: &[u8], salt: &[u8], bits: usize) -> Option<Vec<u8>> {
    let len = bits.div_ceil(8);
    let filling = len.checked_sub(digest.len() + salt.len() + 2)?;
    let check = hash.digest(&[&[0; 8], digest, salt].concat());
    let block = [&vec![0; filling][..], &[1], salt].concat();
    let mut message: Vec<u8> =
        block.iter().zip(mask(hash, &check, block.len())).map(|(byte, mask)| byte ^ mask).collect();
    *message.first_mut()? &= 0xff >> (len * 8 - bits);
    message.extend_from_slice(&check);
    message.push(0xbc);
    Some(message)
}

/// The mask generation function MGF1 (appendix B.2.1).
fn mask(hash: Hash, seed: &[u8], len: usize) -> Vec<u8> {
    let blocks = (0_u32..).map(|count| hash.digest(&[seed, &count.to_be_bytes()].concat()));
    blocks.flatten().take(len).collect()
}
