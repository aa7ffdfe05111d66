//! The cost of a check with many permissions. A binary of its own: nothing else may allocate meanwhile.

use std::alloc::System;

use stanchion_auth::{AuthInfo, AuthStore, Permission, PermissionType, Role, User};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[test]
fn a_check_with_ten_thousand_permissions_does_not_allocate() {
    let key = |n: usize| format!("key/{n:06}");
    let permissions = (0..10_000).map(|n| Permission {
        kind: PermissionType::ReadWrite,
        key: key(2 * n).into(),
        range_end: key(2 * n + 1).into(),
    });
    let role = Role { name: "r".into(), permissions: permissions.collect() };
    let user = User { name: "ann".into(), roles: vec!["r".into()], ..User::default() };
    let auth = AuthStore::recover(true, 1, [user], [role]);
    let ann = AuthInfo { username: "ann", revision: 1 };
    let keys: Vec<String> = (0..20_000).map(key).collect();
    // The test harness has threads of its own, so a single clean pass is sufficient.
    let clean = (0..1_000).any(|_| {
        let region = Region::new(ALLOCATOR);
        for (n, key) in keys.iter().enumerate().step_by(997) {
            assert_eq!(auth.check_read(ann, key.as_bytes(), b"").is_ok(), n % 2 == 0, "{key}");
        }
        region.change().allocations == 0
    });
    assert!(clean, "every pass allocated");
}
