//! Tests of tokens with each kind of key, and of tokens that must be rejected.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256,
    PublicKeyData as _,
};

use super::*;

/// A key pair that is used only in these tests.
const RSA: &[u8] = include_bytes!("../testdata/rsa.pem");
const RSA_PUBLIC: &[u8] = include_bytes!("../testdata/rsa.pub.pem");
/// Another such pair, because rcgen cannot generate keys of P-521.
const P521: &[u8] = include_bytes!("../testdata/p521.pem");
const P521_PUBLIC: &[u8] = include_bytes!("../testdata/p521.pub.pem");

fn pem(label: &str, der: &[u8]) -> Vec<u8> {
    let lines = STANDARD.encode(der);
    let lines: Vec<&str> =
        lines.as_bytes().chunks(64).map(|line| str::from_utf8(line).expect("base64 is ASCII")).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n")).into_bytes()
}

/// Writes key files to a directory, and returns options that refer to them.
fn options(directory: &Path, method: &str) -> JwtOptions {
    let (private, public) = match method.as_bytes()[..2] {
        [b'H', _] => (b"a secret of some length, for all of them".to_vec(), Vec::new()),
        _ if method == "ES512" => (P521.to_vec(), P521_PUBLIC.to_vec()),
        _ => {
            let algorithm = match method {
                "ES256" => &PKCS_ECDSA_P256_SHA256,
                "ES384" => &PKCS_ECDSA_P384_SHA384,
                "EdDSA" => &PKCS_ED25519,
                _ => &PKCS_RSA_SHA256,
            };
            match method.as_bytes()[1] {
                // ring cannot generate RSA keys.
                b'S' if algorithm == &PKCS_RSA_SHA256 => (RSA.to_vec(), RSA_PUBLIC.to_vec()),
                _ => {
                    let pair = KeyPair::generate_for(algorithm).expect("the key is generated");
                    (
                        pem("PRIVATE KEY", &pair.serialize_der()),
                        pem("PUBLIC KEY", &pair.subject_public_key_info()),
                    )
                }
            }
        }
    };
    let write = |name: &str, bytes: &[u8]| {
        let path = directory.join(name);
        fs::write(&path, bytes).expect("the directory is writable");
        if bytes.is_empty() { String::new() } else { path.to_string_lossy().into_owned() }
    };
    JwtOptions {
        public_key: write("public.pem", &public),
        private_key: write("private.pem", &private),
        sign_method: method.to_owned(),
        ttl: Duration::from_secs(60),
    }
}

const METHODS: [&str; 13] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256",
    "HS384", "HS512",
];

#[test]
fn signed_token_is_accepted_and_changed_ones_are_not() {
    for method in METHODS {
        let directory = tempfile::tempdir().expect("the directory is writable");
        let jwt = Jwt::open(&options(directory.path(), method)).expect(method);
        let token = jwt.sign("ann", 7).expect(method);
        assert_eq!(jwt.read(token.as_bytes()), Some(("ann".to_owned(), 7)), "{method}");
        let (head, _) = token.rsplit_once('.').expect("a token has three parts");
        for changed in [
            head.to_owned(),
            format!("{head}."),
            format!("{head}.AAAA"),
            token.replace("ey", "ez"),
            "x".into(),
        ] {
            assert_eq!(jwt.read(changed.as_bytes()), None, "{method}: {changed}");
        }
        assert_eq!(jwt.read(b"\xff"), None);
    }
}

#[test]
fn token_of_another_key_method_or_time_is_refused() {
    let directory = tempfile::tempdir().expect("the directory is writable");
    let secret = options(directory.path(), "HS256");
    let jwt = Jwt::open(&secret).expect("the secret is valid");
    let other = |change: &dyn Fn(&mut JwtOptions)| {
        let mut options = secret.clone();
        change(&mut options);
        Jwt::open(&options).expect("the secret is valid").sign("ann", 7).expect("the key can sign")
    };
    let other_file = directory.path().join("other");
    fs::write(&other_file, "another secret").expect("the directory is writable");
    let path = other_file.to_string_lossy().into_owned();
    for token in [
        other(&|options| options.private_key = path.clone()),
        other(&|options| options.sign_method = "HS512".to_owned()),
    ] {
        assert_eq!(jwt.read(token.as_bytes()), None, "{token}");
    }
    let sign = |claims: Value| {
        let key = EncodingKey::from_secret(&fs::read(&secret.private_key).expect("the file exists"));
        jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &key).expect("the key can sign")
    };
    let late = 4_000_000_000_u64;
    assert!(jwt.read(sign(json!({ "username": "a", "revision": 1e3, "exp": late })).as_bytes()).is_some());
    for claims in [
        json!({ "username": "a", "revision": 1, "exp": 1_000 }),
        json!({ "username": "a", "revision": 1, "exp": null }),
        json!({ "username": "a", "revision": 1, "exp": "4000000000" }),
        json!({ "username": 1, "revision": 1, "exp": late }),
        json!({ "username": "a", "revision": "1", "exp": late }),
        json!({ "username": "a", "revision": -1, "exp": late }),
        json!({ "username": "a", "revision": 1, "exp": late, "nbf": late }),
        json!({ "username": "a", "revision": 1, "exp": late, "nbf": late.to_string() }),
        json!({ "username": "a", "revision": 1, "exp": late, "nbf": true }),
        json!([]),
    ] {
        assert_eq!(jwt.read(sign(claims.clone()).as_bytes()), None, "{claims}");
    }
    // As in golang-jwt, times are optional, 0 means that there is no time, and other claims are ignored.
    for claims in [
        json!({ "username": "a", "revision": 1 }),
        json!({ "username": "a", "revision": 1, "exp": 0, "nbf": 0 }),
        json!({ "username": "a", "revision": 1, "exp": 4e9 + 0.5, "nbf": 0.5 }),
        json!({ "username": "a", "revision": 1, "iat": late, "aud": ["x"], "iss": 1, "sub": null }),
    ] {
        let token = sign(claims.clone());
        assert_eq!(jwt.read(token.as_bytes()), Some(("a".to_owned(), 1)), "{claims}");
        assert_eq!(jwt.read(format!("Bearer {token}").as_bytes()), None, "{claims}");
    }
}

#[test]
fn public_key_is_sufficient_to_verify_but_not_to_sign() {
    let directory = tempfile::tempdir().expect("the directory is writable");
    let both = options(directory.path(), "ES256");
    let token = Jwt::open(&both).expect("the key pair is valid").sign("ann", 7).expect("the key can sign");
    let reader =
        Jwt::open(&JwtOptions { private_key: String::new(), ..both }).expect("the public key is valid");
    assert_eq!(reader.read(token.as_bytes()), Some(("ann".to_owned(), 7)));
    assert!(matches!(reader.sign("ann", 7), Err(SignError::VerifyOnly)));
}

#[test]
fn private_key_is_sufficient_for_each_method() {
    for method in METHODS {
        let directory = tempfile::tempdir().expect("the directory is writable");
        let both = options(directory.path(), method);
        let token = Jwt::open(&both).expect(method).sign("ann", 7).expect(method);
        let without_public_key = Jwt::open(&JwtOptions { public_key: String::new(), ..both }).expect(method);
        assert_eq!(without_public_key.read(token.as_bytes()), Some(("ann".to_owned(), 7)), "{method}");
    }
}

#[test]
fn keys_from_openssl_ecparam_and_certificates_are_accepted() {
    for (method, algorithm) in [("ES256", &PKCS_ECDSA_P256_SHA256), ("ES384", &PKCS_ECDSA_P384_SHA384)] {
        let directory = tempfile::tempdir().expect("the directory is writable");
        let pair = KeyPair::generate_for(algorithm).expect("the key is generated");
        let pkcs8 = pair.serialize_der();
        let info = <pkcs8::PrivateKeyInfo<'_> as pkcs8::der::Decode>::from_der(&pkcs8)
            .expect("the key has the format PKCS#8");
        let parameters = pem("EC PARAMETERS", &[6, 0]);
        let sec1 = [parameters, pem("EC PRIVATE KEY", info.private_key)].concat();
        let certificate = rcgen::CertificateParams::new(Vec::new()).and_then(|it| it.self_signed(&pair));
        let certificate = pem("CERTIFICATE", certificate.expect("the certificate is signed").der());
        let write = |name: &str, bytes: &[u8]| {
            let path = directory.path().join(name);
            fs::write(&path, bytes).expect("the directory is writable");
            path.to_string_lossy().into_owned()
        };
        let options = JwtOptions {
            private_key: write("ec.key", &sec1),
            public_key: write("ec.pem", &certificate),
            sign_method: method.to_owned(),
            ttl: Duration::from_secs(60),
        };
        let jwt = Jwt::open(&options).expect(method);
        let token = jwt.sign("ann", 7).expect(method);
        assert_eq!(jwt.read(token.as_bytes()), Some(("ann".to_owned(), 7)), "{method}");
    }
}

#[test]
fn key_errors_are_described() {
    let directory = tempfile::tempdir().expect("the directory is writable");
    let error_text =
        |options: JwtOptions| Jwt::open(&options).expect_err("the options are invalid").to_string();
    let valid = options(directory.path(), "ES256");
    let second = tempfile::tempdir().expect("the directory is writable");
    let other = options(second.path(), "ES256");
    let options_with = |private: &str, public: &str, method: &str| JwtOptions {
        private_key: private.to_owned(),
        public_key: public.to_owned(),
        sign_method: method.to_owned(),
        ttl: valid.ttl,
    };
    let missing = "auth: missing key data: sign-method ";
    assert_eq!(
        error_text(options_with("", "", "HS256")),
        format!("{missing}HS256 needs a secret in priv-key")
    );
    assert_eq!(
        error_text(options_with("", "", "RS256")),
        format!("{missing}RS256 needs a key in priv-key or pub-key")
    );
    for unknown in ["", "none", "hs256"] {
        let text = error_text(options_with("", "", unknown));
        let begin =
            format!("auth: invalid auth options: {unknown:?} is not a sign-method; supported are RS256, ");
        assert!(text.starts_with(&begin), "{text}");
    }
    let mismatch = "auth: public and private keys don't match";
    assert_eq!(error_text(options_with(&valid.private_key, &other.public_key, "ES256")), mismatch);
    assert_eq!(error_text(options_with("/none", "", "RS256")), "open /none: no such file or directory");
    assert!(error_text(options_with("", &valid.private_key, "ES256")).ends_with("this is a private key"));
    let text = error_text(options_with(&valid.private_key, "", "RS256"));
    assert!(text.ends_with("has no key for sign-method RS256: it is a key of ECDSA, not of RSA"), "{text}");
    let text = error_text(options_with(&valid.private_key, "", "ES512"));
    assert!(text.ends_with("it is not a key of ECDSA P-521"), "{text}");
    let text = error_text(options_with("", &valid.public_key, "ES512"));
    assert!(text.ends_with("it is a key of ECDSA P-256, not of ECDSA P-521"), "{text}");
}
