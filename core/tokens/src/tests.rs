//! Signed tokens against those of Go's library, which etcd uses. `testdata` holds its keys and tokens.

use super::*;

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/testdata");
const NOW: Duration = Duration::from_secs(1_700_000_000);

fn file(name: &str) -> String {
    format!("{DIR}/{name}")
}

fn read(value: &str) -> Result<TokenProvider, TokenError> {
    TokenProvider::read(value, |text| (text == "90s").then_some(Duration::from_secs(90)))
}

fn signed(value: &str) -> SignedTokens {
    match read(value) {
        Ok(TokenProvider::Signed(tokens)) => *tokens,
        other => panic!("{value}: {other:?}"),
    }
}

/// Method, name of the key, and token.
fn tokens_of_go() -> Vec<[String; 3]> {
    let text = std::fs::read_to_string(file("tokens.txt")).expect("the tokens");
    let fields = |line: &str| {
        let fields: Vec<String> = line.split(' ').map(str::to_owned).collect();
        <[String; 3]>::try_from(fields).expect("three fields")
    };
    text.lines().map(fields).collect()
}

fn key_files(key: &str) -> (String, Option<String>) {
    if key == "hmac" {
        (file("hmac.key"), None)
    } else {
        (file(&format!("{key}.pem")), Some(file(&format!("{key}.pub.pem"))))
    }
}

#[test]
fn all_methods_agree_with_go() {
    let expected = Some(Claims { username: "ann".into(), revision: 7 });
    let tokens = tokens_of_go();
    assert_eq!(tokens.len(), 13);
    for [method, key, token] in &tokens {
        let (private, public) = key_files(key);
        let full = signed(&format!("jwt,sign-method={method},priv-key={private},ttl=90s"));
        assert_eq!(full.verify(NOW, token), expected, "{method}");
        let own = full.issue(NOW, "ann", 7).expect("a private key");
        assert_eq!(full.verify(NOW, &own), expected, "{method}");
        assert_eq!(full.verify(NOW + Duration::from_secs(90), &own), None, "{method}: expired");
        let Some(public) = public else { continue };
        let verifier = signed(&format!("jwt,sign-method={method},pub-key={public}"));
        assert_eq!(verifier.verify(NOW, &own), expected, "{method}");
        assert_eq!(verifier.issue(NOW, "ann", 7), Err(SignError::VerifyOnly), "{method}");
        signed(&format!("jwt,sign-method={method},pub-key={public},priv-key={private}"));
    }
}

#[test]
fn keys_are_read_in_all_usual_formats() {
    for (method, private, public) in [
        ("RS256", "rsa.pkcs8.pem", "rsa.pkcs1.pub.pem"),
        ("ES256", "p256.pkcs8.pem", "p256.pub.pem"),
        ("ES384", "p384.pkcs8.pem", "p384.pub.pem"),
        ("ES512", "p521.pkcs8.pem", "p521.pub.pem"),
    ] {
        signed(&format!("jwt,sign-method={method},priv-key={},pub-key={}", file(private), file(public)));
    }
}

#[test]
fn a_key_may_have_a_byte_order_mark() {
    let key = format!("\u{feff}{}", std::fs::read_to_string(file("p256.pkcs8.pem")).expect("the key"));
    assert!(matches!(SignedTokens::new("ES256", Some(key.as_bytes()), None, DEFAULT_TTL), Some(Ok(_))));
}

#[test]
fn a_token_must_pass_every_check() {
    let [method, key, token] = &tokens_of_go()[3];
    let tokens = signed(&format!("jwt,sign-method={method},pub-key={}", file("rsa.pub.pem")));
    let other = signed(&format!("jwt,sign-method=PS256,pub-key={}", file("rsa.pub.pem")));
    assert_eq!((method.as_str(), key.as_str()), ("RS256", "rsa"));
    assert_eq!(other.verify(NOW, token), None, "another method");
    for at in 0..token.len() {
        let mut changed = token.clone().into_bytes();
        changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(changed).expect("letters");
        // The last letter has bits that do not count.
        assert!(at + 1 == token.len() || tokens.verify(NOW, &changed).is_none(), "byte {at}");
        assert_eq!(tokens.verify(NOW, &token[..at]), None, "{at} bytes");
    }
    for text in ["", ".", "..", "a.b.c", "....", &".".repeat(1 << 20)] {
        assert_eq!(tokens.verify(NOW, text), None);
    }
}

#[test]
fn claims_of_the_wrong_type_are_refused() {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    let secret = file("hmac.key");
    let tokens = signed(&format!("jwt,sign-method=HS256,priv-key={secret}"));
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &std::fs::read(secret).expect("the key"));
    let token = |algorithm: &str, claims: &str| {
        let header = format!(r#"{{"alg":"{algorithm}"}}"#);
        let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
        let signature = ring::hmac::sign(&key, signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    };
    let good = r#"{"username":"ann","revision":7}"#;
    assert!(tokens.verify(NOW, &token("HS256", good)).is_some(), "no exp: it does not expire");
    assert!(tokens.verify(NOW, &token("none", good)).is_none());
    for claims in [
        "{}",
        "[]",
        "7",
        r#"{"revision":7}"#,
        r#"{"username":"ann"}"#,
        r#"{"username":7,"revision":7}"#,
        r#"{"username":"ann","revision":"7"}"#,
        r#"{"username":"ann","revision":-7}"#,
        r#"{"username":"ann","revision":7,"exp":"never"}"#,
        r#"{"username":"ann","revision":7,"exp":1}"#,
        r#"{"username":"ann","revision":7,"nbf":4102444800}"#,
    ] {
        assert_eq!(tokens.verify(NOW, &token("HS256", claims)), None, "{claims}");
    }
}

#[test]
fn options_are_checked_at_start() {
    assert!(matches!(read("simple"), Ok(TokenProvider::Simple)));
    assert!(matches!(read(""), Ok(TokenProvider::None)));
    let rsa = file("rsa.pem");
    for (value, reason) in [
        ("plain".to_owned(), "no type of tokens"),
        ("jwt".to_owned(), "sign-method="),
        ("jwt,sign-method=none".to_owned(), "sign-method="),
        ("jwt,sign-method=RS256".to_owned(), "missing key data"),
        ("jwt,sign-method".to_owned(), "name=value"),
        ("jwt,ttl=1s,ttl=1s".to_owned(), "name=value"),
        ("jwt,sign-method=HS256,ttl=long".to_owned(), "no duration"),
        ("jwt,sign-method=RS256,priv-key=/none".to_owned(), "cannot read /none"),
        (format!("jwt,sign-method=ES256,priv-key={rsa}"), "no key for ES256"),
        (format!("jwt,sign-method=RS256,priv-key={rsa},pub-key={}", file("p256.pub.pem")), "don't match"),
        (
            format!("jwt,sign-method=RS256,priv-key={}", file("rsa.encrypted.pem")),
            "give a key without passphrase",
        ),
        (format!("jwt,sign-method=RS256,priv-key={}", file("rsa.pkcs8.encrypted.pem")), "without passphrase"),
        (format!("jwt,sign-method=RS256,priv-key={}", file("p256.pem")), "a key of another type"),
    ] {
        let error = read(&value).expect_err(&value).to_string();
        assert!(error.contains(reason), "{value}: {error}");
    }
}

#[test]
fn debug_output_has_no_keys() {
    let tokens = signed(&format!("jwt,sign-method=HS256,priv-key={}", file("hmac.key")));
    assert_eq!(format!("{tokens:?}"), r#"SignedTokens { method: "HS256", ttl: 300s, .. }"#);
}
