//! Streams return their bytes, and no others after damage or a power cut.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use stanchion_snap::disk::{Disk, SimDisk};
use stanchion_snap::stream::{Decoder, Encoder};
use stanchion_snap::{Error, Snapshotter};

fn data(len: usize) -> Vec<u8> {
    (0..251).collect::<Vec<u8>>().repeat(len / 251 + 1)[..len].to_vec()
}

fn open(disk: &SimDisk) -> Snapshotter {
    Snapshotter::open(Arc::new(disk.clone()), "snap").unwrap().0
}

fn load(disk: &SimDisk) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    open(disk).open_stream(7)?.0.read_to_end(&mut bytes).unwrap();
    Ok(bytes)
}

#[test]
fn a_saved_stream_of_any_length_is_durable() {
    for len in [0, 1, 65_535, 65_536, 65_537, 5 << 20] {
        let disk = SimDisk::new(1);
        open(&disk).save_stream(7, |output| output.write_all(&data(len))).unwrap();
        assert!(load(&disk.after_power_cut(1)).unwrap() == data(len), "{len}");
    }
}

#[test]
fn a_power_cut_or_a_failed_writer_leaves_the_whole_stream_or_none() {
    for change in 1..12 {
        let disk = SimDisk::new(change);
        let files = open(&disk);
        assert!(files.save_stream(7, |_| Err(io::Error::other("no state"))).is_err());
        assert!(disk.list(files.dir()).unwrap().is_empty());
        disk.crash_at(disk.changes() + change);
        let saved = files.save_stream(7, |output| output.write_all(&data(150_000)));
        match load(&disk.after_power_cut(change)) {
            Ok(found) => assert!(found == data(150_000)),
            Err(error) => assert!(saved.is_err() && matches!(error, Error::NoDatabase { .. })),
        }
    }
}

#[test]
fn each_flipped_bit_and_each_loss_is_an_error() {
    let mut encoder = Encoder::new(Vec::new(), 7);
    data(60).chunks(20).for_each(|block| encoder.write_all(block).and_then(|()| encoder.flush()).unwrap());
    let sound = encoder.finish().unwrap();
    let refuse = |bytes: &[u8], seed| {
        let (mut decoder, mut found) = (Decoder::new(bytes, seed), Vec::new());
        assert_ne!(decoder.read_to_end(&mut found).unwrap_err().kind(), ErrorKind::UnexpectedEof);
        assert!(data(60).starts_with(&found) && decoder.read(&mut [0]).is_err());
    };
    refuse(&sound, 8);
    refuse(&[&sound[..28], &sound[56..]].concat(), 7);
    refuse(&[0; 8], 0);
    for bit in 0..8 * sound.len() {
        let mut flipped = sound.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        refuse(&flipped, 7);
        refuse(&sound[..bit / 8], 7);
    }
}
