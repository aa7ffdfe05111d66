//! Tests that a client which logs in only once keeps its access at a damaged member.

use super::damage::{BALANCE, file, flip, with_balance};
use super::repairs::ctl;
use super::*;

async fn with_root(dir: &Path) -> Vec<Member> {
    let members = with_balance(three_with(dir, &[("bcrypt-cost", "4"), ("scrub-interval", "100ms")])).await;
    for command in ["user add root:secret", "auth enable"] {
        assert!(ctl(&members[0], command).0, "{command}");
    }
    members
}

async fn log_in(member: &Member) -> String {
    let mut auth = pb::auth_client::AuthClient::new(member.channel());
    let login = pb::AuthenticateRequest { name: "root".into(), password: "secret".into() };
    answered(async || auth.authenticate(login.clone()).await).await.unwrap().token
}

/// Waits until a token of root that is issued now has expired at a member. `ttl` is its `--auth-token-ttl`.
pub(super) async fn until_idle_tokens_expire(member: &Member, ttl: u64) {
    const CHECKS_PER_SECOND: u64 = 2;
    // A check extends the life of its token, so each one needs another token.
    let mut tokens = Vec::new();
    for _ in 0..(ttl + 3) * CHECKS_PER_SECOND {
        tokens.push(log_in(member).await);
    }
    for token in tokens {
        tokio::time::sleep(Duration::from_millis(1000 / CHECKS_PER_SECOND)).await;
        let read = answered(async || {
            let mut read = tonic::Request::new(pb::RangeRequest { key: "k".into(), ..Default::default() });
            read.metadata_mut().insert("token", token.parse().unwrap());
            member.kv().range(read).await
        });
        if let Err(refusal) = read.await {
            assert_eq!(refusal.code(), Code::Unauthenticated, "{refusal}");
            return;
        }
    }
    panic!("no token has expired at {}", member.name);
}

/// Whether the member serves the balance. Otherwise it refuses the token.
async fn accepts(member: &Member, metadata: &[(&'static str, &str)]) -> bool {
    eventually("an answer", async || {
        let mut read = tonic::Request::new(pb::RangeRequest { key: "account".into(), ..Default::default() });
        for (name, value) in metadata {
            read.metadata_mut().insert(*name, value.parse().unwrap());
        }
        match member.kv().range(read).await {
            Ok(found) => Some(found.into_inner().kvs[0].value == BALANCE),
            Err(refused) => (refused.code() == Code::Unauthenticated).then_some(false),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_outlasts_a_repair() {
    let dir = tempfile::tempdir().unwrap();
    let members = with_root(dir.path()).await;
    let token = log_in(&members[0]).await;
    flip(&file(&members[0], "member/snap/db"), BALANCE).await;
    members[0].until_said("repaired damage").await;
    assert!(accepts(&members[0], &[("token", &token)]).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_substitute_accepts_only_the_tokens_that_the_forwarding_member_knows() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = with_root(dir.path()).await;
    members[0].stop().await;
    let db = file(&members[0], "member/snap/db");
    super::corruption::void_checksums(&db);
    flip(&db, BALANCE).await;
    members[0].start();
    members[0].until_said("this damaged member forwards calls").await;
    let token = log_in(&members[0]).await;
    for member in &mut members[1..] {
        assert!(accepts(member, &[("token", &token)]).await);
        member.stop().await;
        member.start();
        assert!(!accepts(member, &[("token", &token)]).await);
    }
    eventually("the adoption", async || accepts(&members[0], &[("token", &token)]).await.then_some(())).await;

    let status = ctl(&members[1], "--user=root:secret auth status").1;
    let forged = format!("{} root", status.split_once("AuthRevision: ").unwrap().1.trim());
    for member in &members {
        assert!(!accepts(member, &[("token", "invented.1"), ("stanchion-token-user", &forged)]).await);
    }
}
