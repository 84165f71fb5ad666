//! Describes TLS alerts with the texts of Go, because users of etcd search for these.
//!
//! Source: Go crypto/tls/alert.go, conn.go (readRecordOrCCS).

use std::io;

use super::rustls::{AlertDescription, Error};

/// Replaces the text of a received alert with that of Go. Other errors are returned unchanged.
pub fn with_go_text(error: io::Error) -> io::Error {
    let rustls = error.get_ref().and_then(|error| error.downcast_ref::<Error>());
    match rustls {
        Some(Error::AlertReceived(alert)) => io::Error::new(error.kind(), go_text(*alert)),
        _ => error,
    }
}

fn go_text(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InternalError => "internal error",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        other => return format!("remote error: tls: alert({})", u8::from(other)),
    };
    format!("remote error: tls: {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_have_the_texts_of_go_and_other_errors_are_unchanged() {
        let text = |error| with_go_text(io::Error::new(io::ErrorKind::InvalidData, error)).to_string();
        let alert = Error::AlertReceived;
        assert_eq!(text(alert(AlertDescription::BadCertificate)), "remote error: tls: bad certificate");
        assert_eq!(text(alert(AlertDescription::MissingExtension)), "remote error: tls: alert(109)");
        assert_eq!(text(Error::DecryptError), Error::DecryptError.to_string());
        let plain = io::Error::from(io::ErrorKind::UnexpectedEof);
        assert_eq!(with_go_text(plain).kind(), io::ErrorKind::UnexpectedEof);
    }
}
