//! The cost of requests that the quota limits.

use stanchion_api::etcdserverpb::request_op::Request;
use stanchion_api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use stanchion_api::quota::{fits, txn_cost};

fn put(key: &'static str) -> RequestOp {
    let put = PutRequest { key: key.into(), ..Default::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}

#[test]
fn the_more_expensive_branch_counts() {
    let nested = TxnRequest { success: vec![put("bb")], ..Default::default() };
    let request = TxnRequest {
        success: vec![put("a"), RequestOp { request: Some(Request::RequestTxn(nested)) }],
        failure: vec![put("a")],
        compare: vec![],
    };
    assert_eq!(txn_cost(&request), 257 + 258);
}

#[test]
fn the_size_after_the_request_stays_below_the_quota() {
    assert!(fits(9, 90, Some(100)));
    assert!(!fits(10, 90, Some(100)));
    assert!(!fits(u64::MAX, 90, Some(100)));
    assert!(fits(0, 200, Some(100)), "without cost");
    assert!(fits(10, 200, None), "without quota");
}
