//! Distinguishes records that were torn by a power cut or a failed write from records with a flipped bit.

use std::ops::Range;

use crate::error::Damage;
use crate::frame::RECORD_HEAD_MAX;

/// The polynomial of CRC-32C, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Size of a sector in bytes, the unit that disks write completely or not at all.
pub(crate) const SECTOR_LEN: u64 = 512;

/// Maximum size of a record in which single flipped bits are searched. Each tested bit has a chance of 2^-32 to match
/// a torn record, which would be too high for larger records.
const SEARCHED_LEN: usize = 4096;

/// End of the sector that contains the byte before `offset`, in a file of `file_len` bytes.
pub(crate) fn sector_end(offset: u64, file_len: u64) -> u64 {
    offset.next_multiple_of(SECTOR_LEN).min(file_len)
}

/// Returns the sectors that contain only zeros, as ranges of `bytes`, which start at `file_offset`. `bytes` must
/// include the rest of the last sector, because bytes after the record show whether that sector was written.
pub(crate) fn unwritten_sectors(bytes: &[u8], file_offset: u64) -> Vec<Range<usize>> {
    let first_len = ((SECTOR_LEN - file_offset % SECTOR_LEN) as usize).min(bytes.len());
    let starts = (first_len..bytes.len()).step_by(SECTOR_LEN as usize);
    std::iter::once(0..first_len)
        .chain(starts.map(|start| start..bytes.len().min(start + SECTOR_LEN as usize)))
        .filter(|sector| !sector.is_empty() && bytes[sector.clone()].iter().all(|b| *b == 0))
        .collect()
}

/// Returns the zeros at the end of an invalid record, if other bytes in their place could make it valid.
pub(crate) fn unwritten_end(record: &[u8], damage: &Damage) -> Option<Range<usize>> {
    let zeros = record.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)..record.len();
    let could_fit = match *damage {
        // Four bytes can give any CRC.
        Damage::Crc { .. } if zeros.len() >= 4 => true,
        // The CRC is linear, so its inverse over the difference gives the missing bytes.
        Damage::Crc { expected, found } => {
            let back = |crc: u32, _| if crc >> 31 == 1 { (crc ^ POLYNOMIAL) << 1 | 1 } else { crc << 1 };
            (0..8 * zeros.len()).fold(expected ^ found, back) >> (8 * zeros.len()) == 0
        }
        _ => zeros.start < RECORD_HEAD_MAX,
    };
    (could_fit && !zeros.is_empty()).then_some(zeros)
}

/// Whether the record becomes valid by inverting one bit outside `unwritten`. Sectors in `unwritten` are excluded,
/// because a missing sector may have contained a single set bit.
pub(crate) fn is_one_bit_off(
    record: &[u8],
    unwritten: &[Range<usize>],
    is_sound: impl Fn(&[u8]) -> bool,
) -> bool {
    if record.len() > SEARCHED_LEN {
        return false;
    }
    let mut record = record.to_vec();
    (0..record.len()).filter(|byte| !unwritten.iter().any(|sector| sector.contains(byte))).any(|byte| {
        (0..8).any(|bit| {
            record[byte] ^= 1 << bit;
            let sound = is_sound(&record);
            record[byte] ^= 1 << bit;
            sound
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sectors_are_those_of_the_file_and_whole() {
        let mut bytes = vec![0; 24 + 512 + 100];
        assert_eq!(unwritten_sectors(&bytes, 1000), [0..24, 24..536, 536..636]);
        bytes[30] = 1;
        bytes[635] = 1;
        assert_eq!(unwritten_sectors(&bytes, 1000), std::slice::from_ref(&(0..24)));
        assert_eq!(unwritten_sectors(&[0; 512], 1024), std::slice::from_ref(&(0..512)));
        assert!(unwritten_sectors(&[], 1024).is_empty());
        assert_eq!(
            (sector_end(1030, 4096), sector_end(1024, 4096), sector_end(1030, 1100)),
            (1536, 1024, 1100)
        );
    }

    #[test]
    fn one_bit_is_searched_for_everywhere_but_in_what_was_never_written() {
        let sound = [7, 0, 0, 1];
        let is_sound = |found: &[u8]| found == sound;
        for bit in 0..32 {
            let mut flipped = sound;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(is_one_bit_off(&flipped, &[], is_sound));
        }
        assert!(
            !is_one_bit_off(&[7, 0, 0, 0], std::slice::from_ref(&(2..4)), is_sound),
            "the sector may never have been written"
        );
        assert!(!is_one_bit_off(&[6, 0, 0, 0], &[], is_sound), "two bits");
        assert!(!is_one_bit_off(&[0; SEARCHED_LEN + 1], &[], |_| true));
    }
}
