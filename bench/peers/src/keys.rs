//! Keys and values that are derived from their number. The Go program has the same functions.

pub const VALUE_LEN: usize = 300;

pub fn value(i: u64) -> Vec<u8> {
    let mut value = vec![i as u8; VALUE_LEN];
    value[..8].copy_from_slice(&mix(i).to_be_bytes());
    value
}

/// The key of a Kubernetes object, of about 47 bytes.
pub fn path(i: u64) -> Vec<u8> {
    let n = mix(i);
    let kind = ["configmaps", "events", "pods", "secrets"][n as usize % 4];
    format!("/registry/{kind}/team-{:03}/app-{n:016x}", n / 4 % 200).into_bytes()
}

/// A key that half of all paths follow, or more.
pub fn page_start(n: u64) -> Vec<u8> {
    format!("/registry/events/team-{:03}/", mix(n) % 200).into_bytes()
}

/// The numbers below `count` in an order that depends on `seed`.
pub fn shuffled(count: u64, seed: u64) -> Vec<u64> {
    let mut numbers: Vec<u64> = (0..count).collect();
    numbers.sort_unstable_by_key(|n| mix(n ^ seed << 32));
    numbers
}

/// Pseudo-random number (finalizer of SplitMix64).
pub fn mix(i: u64) -> u64 {
    let mut z = i.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
