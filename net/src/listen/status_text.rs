//! Gives `grpc-message` the bytes that it has in etcd. tonic escapes more characters than it must, the space among
//! them, and some clients compare the header without decoding it.
//!
//! Source: grpc-go 1.83.2 internal/transport/http_util.go (encodeGrpcMessage).

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

use crate::headers;

const MESSAGE: &str = "grpc-message";

pin_project! {
    /// A body whose trailers are rewritten.
    pub struct WithPlainText<B> {
        #[pin]
        body: B,
    }
}

pub fn with_plain_text<B>(mut response: Response<B>) -> Response<WithPlainText<B>> {
    rewrite(response.headers_mut());
    response.map(|body| WithPlainText { body })
}

fn rewrite(headers: &mut HeaderMap) {
    if let Some(text) = headers::find(headers, MESSAGE).and_then(|text| text.to_str().ok()) {
        let plain = HeaderValue::from_str(&unescape_printable(text)).expect("it is printable");
        headers.insert(MESSAGE, plain);
    }
}

fn unescape_printable(text: &str) -> String {
    let mut parts = text.split('%');
    let mut plain = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let escaped = part.split_at_checked(2).map(|(digits, rest)| (u8::from_str_radix(digits, 16), rest));
        match escaped {
            Some((Ok(byte @ b' '..=b'~'), rest)) if byte != b'%' => {
                plain.push(byte.into());
                plain.push_str(rest);
            }
            _ => plain.extend(["%", part]),
        }
    }

    // Strict clients of HTTP/2 refuse a header that ends with a space.
    match plain.strip_suffix(' ') {
        Some(start) => format!("{start}%20"),
        None => plain,
    }
}

impl<B: Body<Data = Bytes>> Body for WithPlainText<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        self.project().body.poll_frame(cx).map_ok(|mut frame| {
            frame.trailers_mut().into_iter().for_each(rewrite);
            frame
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use http_body_util::{BodyExt as _, StreamBody};
    use tonic::Status;

    use super::*;

    #[tokio::test]
    async fn only_what_grpc_go_escapes_stays_escaped() {
        let response = Status::unknown("key \"a\" {?} is 100%20 \u{e9}\n ").into_http::<()>();
        let trailers = Ok::<_, Status>(Frame::trailers(response.headers().clone()));
        let response = with_plain_text(response.map(|()| StreamBody::new(stream::iter([trailers]))));

        let expected = "key \"a\" {?} is 100%2520 %C3%A9%0A%20";
        assert_eq!(response.headers()[MESSAGE], expected);
        let body = response.into_body().collect().await.expect("it has no error");
        assert_eq!(body.trailers().expect("it has them")[MESSAGE], expected);
    }
}
