//! Deeply nested transactions against prost's own decoding.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::WireType;
use stanchion_api::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest, request_op};
use stanchion_api::txn::{MAX_MESSAGE_LEVELS, MessageError, Operation, decode, decode_row, decode_txn};

fn put(key: &str) -> RequestOp {
    let put = PutRequest { key: key.to_owned().into(), ..Default::default() };
    RequestOp { request: Some(request_op::Request::RequestPut(put)) }
}

/// A put inside as many transactions.
fn nested(levels: usize) -> TxnRequest {
    let mut txn = TxnRequest { success: vec![put("k")], ..Default::default() };
    for _ in 1..levels {
        let inner = RequestOp { request: Some(request_op::Request::RequestTxn(txn)) };
        txn = TxnRequest { success: vec![inner], failure: vec![put("other")], ..Default::default() };
    }
    txn
}

#[test]
fn a_message_may_have_more_levels_than_prost_decodes() {
    let deep = nested(MAX_MESSAGE_LEVELS);
    let bytes = Bytes::from(deep.encode_to_vec());
    assert!(TxnRequest::decode(bytes.clone()).is_err());
    assert_eq!(decode::<TxnRequest>(bytes), Ok(deep));
    let deeper = Bytes::from(nested(MAX_MESSAGE_LEVELS + 1).encode_to_vec());
    assert_eq!(decode::<TxnRequest>(deeper.clone()), Err(MessageError::TooDeep));
    assert_eq!(decode_row(deeper).unwrap().len(), MAX_MESSAGE_LEVELS + 1);
}

#[test]
fn the_depth_of_a_row_is_bounded_by_its_bytes_alone() {
    // Written from the inside, as a message of that depth could not be dropped.
    let mut bytes = nested(1).encode_to_vec();
    bytes.reverse();
    const LEVELS: usize = 20_000;
    for _ in 1..LEVELS {
        for field in [4, 2] {
            let mut head = Vec::new();
            prost::encoding::encode_key(field, WireType::LengthDelimited, &mut head);
            prost::encoding::encode_varint(bytes.len() as u64, &mut head);
            bytes.extend(head.into_iter().rev());
        }
    }
    bytes.reverse();
    let row = decode_row(bytes.into()).unwrap();
    assert_eq!((row.len(), row.last().unwrap().depth), (LEVELS, LEVELS - 1));
    assert_eq!(row.last().unwrap().success, [Operation::Single(put("k").request)]);
}

#[test]
fn a_row_says_what_prost_says() {
    let inner = RequestOp { request: Some(request_op::Request::RequestTxn(nested(2))) };
    let whole = TxnRequest {
        compare: vec![Compare { key: "c".into(), ..Default::default() }; 2],
        success: vec![put("a"), inner.clone(), RequestOp::default(), put("b")],
        failure: vec![inner.clone(), inner],
    };
    let bytes = whole.encode_to_vec();
    assert_eq!(decode_txn(bytes.clone().into()), Ok(whole));
    for at in 0..bytes.len() {
        for mask in [0x01, 0x08, 0x80, 0xff] {
            let mut changed = bytes.clone();
            changed[at] ^= mask;
            let row = decode_txn(changed.clone().into()).ok();
            assert_eq!(row, TxnRequest::decode(&changed[..]).ok(), "byte {at} ^ {mask}");
        }
        let row = decode_txn(bytes[..at].to_vec().into()).ok();
        assert_eq!(row, TxnRequest::decode(&bytes[..at]).ok(), "{at} bytes");
    }
}
