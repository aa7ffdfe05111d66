//! Encoding of meta pages, page headers and element headers. Integers are little-endian.
//!
//! This module contains only functions on byte slices. It has no access to files, caches or transactions.

/// Maximum length of a key in bytes.
pub const MAX_KEY_SIZE: usize = 32768;
/// Maximum length of a value in bytes.
pub const MAX_VALUE_SIZE: usize = (1 << 31) - 2;

/// Size of a page header and of a bucket header in bytes.
pub(crate) const HEADER_SIZE: usize = 16;
/// Size of an element header in bytes, in leaves and branches.
pub(crate) const ELEMENT_SIZE: usize = 16;
/// Value of `Meta::freelist` if no freelist is stored.
pub(crate) const NO_FREELIST: u64 = u64::MAX;
/// Flag of a leaf element with a bucket as its value.
pub(crate) const BUCKET_FLAG: u32 = 1;

pub(crate) const FLAG_BRANCH: u16 = 0x01;
pub(crate) const FLAG_LEAF: u16 = 0x02;
pub(crate) const FLAG_META: u16 = 0x04;
pub(crate) const FLAG_FREELIST: u16 = 0x10;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Size of the meta fields including the checksum, in bytes.
const META_SIZE: usize = 64;
/// Size of the header and fields of a meta page in bytes. It is less than a disk sector, so the write of a meta page
/// cannot be torn.
pub(crate) const META_PAGE_BYTES: usize = HEADER_SIZE + META_SIZE;

const _: () = assert!(size_of::<usize>() == 8, "offsets into the map are file offsets: 64-bit targets only");

#[inline]
pub(crate) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

#[inline]
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

#[inline]
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// A page header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) id: u64,
    pub(crate) flags: u16,
    pub(crate) count: u16,
    /// Number of overflow pages that follow the first page.
    pub(crate) overflow: u32,
}

impl Header {
    /// Decodes the first 16 bytes of `bytes`.
    #[inline]
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        Self {
            id: u64_at(bytes, 0),
            flags: u16_at(bytes, 8),
            count: u16_at(bytes, 10),
            overflow: u32_at(bytes, 12),
        }
    }

    pub(crate) fn encode(self) -> [u8; HEADER_SIZE] {
        let mut out = [0; HEADER_SIZE];
        out[..8].copy_from_slice(&self.id.to_le_bytes());
        out[8..10].copy_from_slice(&self.flags.to_le_bytes());
        out[10..12].copy_from_slice(&self.count.to_le_bytes());
        out[12..].copy_from_slice(&self.overflow.to_le_bytes());
        out
    }
}

/// Encodes the header of a bucket: root page (0 for an inline bucket) and sequence number.
pub(crate) fn bucket_header(root: u64, sequence: u64) -> [u8; HEADER_SIZE] {
    let mut out = [0; HEADER_SIZE];
    out[..8].copy_from_slice(&root.to_le_bytes());
    out[8..].copy_from_slice(&sequence.to_le_bytes());
    out
}

/// The fields of a meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    /// Page size in bytes.
    pub page_size: u32,
    /// Root page of the top-level tree. Its leaf elements are buckets.
    pub root: u64,
    /// Sequence number of the top level. It contains the [seal](crate::WriteTx::set_seal), if there is one.
    pub sequence: u64,
    /// First page of the stored freelist; `u64::MAX` if none is stored.
    pub freelist: u64,
    /// High-water mark: the lowest page ID that was never used. The file has at least this many pages.
    pub high_water: u64,
    /// ID of the transaction that wrote this page.
    pub txid: u64,
}

/// Reasons for which a meta page is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaFault {
    Magic,
    Version(u32),
    Checksum { found: u64, expected: u64 },
}

impl Meta {
    /// Decodes a meta page from its first [`META_PAGE_BYTES`] bytes.
    pub(crate) fn decode(page: &[u8]) -> Result<Self, MetaFault> {
        if page.len() < META_PAGE_BYTES {
            return Err(MetaFault::Magic);
        }
        let fields = &page[HEADER_SIZE..META_PAGE_BYTES];
        if u32_at(fields, 0) != MAGIC {
            return Err(MetaFault::Magic);
        }
        let version = u32_at(fields, 4);
        if version != VERSION {
            return Err(MetaFault::Version(version));
        }
        let (found, expected) = (u64_at(fields, 56), fnv1a(&fields[..56]));
        if found != expected {
            return Err(MetaFault::Checksum { found, expected });
        }
        Ok(Self {
            page_size: u32_at(fields, 8),
            root: u64_at(fields, 16),
            sequence: u64_at(fields, 24),
            freelist: u64_at(fields, 32),
            high_water: u64_at(fields, 40),
            txid: u64_at(fields, 48),
        })
    }

    /// Encodes a whole meta page with the given page ID.
    pub(crate) fn encode(&self, id: u64) -> Vec<u8> {
        let mut page = vec![0; self.page_size as usize];
        page[..HEADER_SIZE].copy_from_slice(&Header { id, flags: FLAG_META, count: 0, overflow: 0 }.encode());
        let fields = &mut page[HEADER_SIZE..META_PAGE_BYTES];
        fields[..4].copy_from_slice(&MAGIC.to_le_bytes());
        fields[4..8].copy_from_slice(&VERSION.to_le_bytes());
        fields[8..12].copy_from_slice(&self.page_size.to_le_bytes());
        let words = [self.root, self.sequence, self.freelist, self.high_water, self.txid];
        for (i, word) in words.iter().enumerate() {
            fields[16 + i * 8..24 + i * 8].copy_from_slice(&word.to_le_bytes());
        }
        let sum = fnv1a(&fields[..56]);
        fields[56..64].copy_from_slice(&sum.to_le_bytes());
        page
    }
}

/// The fields of a meta page as they stand there, valid or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawMeta {
    /// Tells files of this format from others: 0xED0CDAED.
    pub magic: u32,
    /// Version of the format: 2.
    pub version: u32,
    /// Bytes per page.
    pub page_size: u32,
    /// Unused by the format.
    pub flags: u32,
    /// Page at the root of the top-level tree.
    pub root: u64,
    /// Sequence number of the top level.
    pub sequence: u64,
    /// First page of the stored freelist; `u64::MAX` when none is stored.
    pub freelist: u64,
    /// First page id never used.
    pub high_water: u64,
    /// Transaction that wrote the page.
    pub txid: u64,
    /// The stored checksum.
    pub checksum: u64,
}

impl RawMeta {
    /// Reads the first bytes of a meta page; `None` if they are too few.
    pub(crate) fn decode(page: &[u8]) -> Option<Self> {
        let fields = page.get(HEADER_SIZE..META_PAGE_BYTES)?;
        Some(Self {
            magic: u32_at(fields, 0),
            version: u32_at(fields, 4),
            page_size: u32_at(fields, 8),
            flags: u32_at(fields, 12),
            root: u64_at(fields, 16),
            sequence: u64_at(fields, 24),
            freelist: u64_at(fields, 32),
            high_water: u64_at(fields, 40),
            txid: u64_at(fields, 48),
            checksum: u64_at(fields, 56),
        })
    }

    /// The stored form, without the page's header.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let words = [self.magic, self.version, self.page_size, self.flags];
        let mut out: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        let words = [self.root, self.sequence, self.freelist, self.high_water, self.txid, self.checksum];
        out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
        out
    }

    pub(crate) fn has_magic(&self) -> bool {
        self.magic == MAGIC
    }

    /// Returns the reason if the page is invalid.
    #[must_use]
    pub fn fault(&self) -> Option<&'static str> {
        let faults = [
            (!self.has_magic(), "invalid database"),
            (self.version != VERSION, "version mismatch"),
            (self.checksum != self.sum(), "checksum error"),
        ];
        faults.iter().find(|(is_so, _)| *is_so).map(|(_, fault)| *fault)
    }

    /// Returns the same fields with a valid magic, version and checksum.
    #[must_use]
    pub fn sealed(self) -> Self {
        let meta = Self { magic: MAGIC, version: VERSION, ..self };
        Self { checksum: meta.sum(), ..meta }
    }

    fn sum(&self) -> u64 {
        fnv1a(&self.encode()[..56])
    }
}

/// 64-bit FNV-1a.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, &b| (hash ^ u64::from(b)).wrapping_mul(0x100_0000_01b3))
}

/// Appends bytes of an old page to a new one.
///
/// The bytes are copied in parts of at most 2 KiB. For longer copies, the C library uses an instruction that is slow
/// on some processors if source and target have different alignments.
pub(crate) fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    const SHORT: usize = 2048;
    for part in bytes.chunks(SHORT) {
        out.extend_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first 80 bytes of the newest meta page of a database written by etcd 3.6.14.
    const ETCD_META: [u8; 80] = [
        0, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0xed, 0xda, 0x0c, 0xed, 2, 0, 0, 0, 0, 0x10, 0, 0, 0,
        0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
        0xff, 7, 0, 0, 0, 0, 0, 0, 0, 0x1a, 0, 0, 0, 0, 0, 0, 0, 0x5c, 0xbb, 0x72, 0x57, 0x99, 0xb1, 0xe3,
        0x06,
    ];

    #[test]
    fn a_meta_page_of_etcd_is_read_and_written_to_the_byte() {
        let meta = Meta::decode(&ETCD_META).unwrap();
        let expected =
            Meta { page_size: 4096, root: 2, sequence: 0, freelist: NO_FREELIST, high_water: 7, txid: 26 };
        assert_eq!(meta, expected);
        assert_eq!(meta.encode(0)[..80], ETCD_META);
        let raw = RawMeta::decode(&ETCD_META).unwrap();
        assert_eq!((raw.fault(), raw.sealed()), (None, raw));
        assert_eq!(raw.encode(), ETCD_META[HEADER_SIZE..]);
        assert_eq!(RawMeta { txid: 27, ..raw }.fault(), Some("checksum error"));
    }

    #[test]
    fn any_flipped_bit_of_a_meta_page_is_seen() {
        for bit in HEADER_SIZE * 8..META_PAGE_BYTES * 8 {
            let mut page = ETCD_META;
            page[bit / 8] ^= 1 << (bit % 8);
            assert!(Meta::decode(&page).is_err(), "bit {bit}");
        }
    }
}
