//! The Huffman code of HTTP/2 headers.
//! Source: RFC 7541, section 5.2 and appendix B.

/// Each code length in bits, and the bytes whose codes have that length, in the order of their codes. The code is
/// canonical: codes of the same length are consecutive numbers, and the codes of the next length continue after them.
const CODES: [(u32, &[u8]); 21] = [
    (5, b"012aceiost"),
    (6, b" %-./3456789=A_bdfghlmnpru"),
    (7, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, b"&*,;XZ"),
    (10, b"!\"()?"),
    (11, b"'+|"),
    (12, b"#>"),
    (13, b"\0$@[]~"),
    (14, b"^}"),
    (15, b"<`{"),
    (19, b"\\\xc3\xd0"),
    (20, b"\x80\x82\x83\xa2\xb8\xc2\xe0\xe2"),
    (21, b"\x99\xa1\xa7\xac\xb0\xb1\xb3\xd1\xd8\xd9\xe3\xe5\xe6"),
    (22, b"\x81\x84\x85\x86\x88\x92\x9a\x9c\xa0\xa3\xa4\xa9\xaa\xad\xb2\xb5\xb9\xba\xbb\xbd\xbe\xc4\xc6\xe4\xe8\xe9"),
    (23, b"\x01\x87\x89\x8a\x8b\x8c\x8d\x8f\x93\x95\x96\x97\x98\x9b\x9d\x9e\xa5\xa6\xa8\xae\
           \xaf\xb4\xb6\xb7\xbc\xbf\xc5\xe7\xef"),
    (24, b"\t\x8e\x90\x91\x94\x9f\xab\xce\xd7\xe1\xec\xed"),
    (25, b"\xc7\xcf\xea\xeb"),
    (26, b"\xc0\xc1\xc8\xc9\xca\xcd\xd2\xd5\xda\xdb\xee\xf0\xf2\xf3\xff"),
    (27, b"\xcb\xcc\xd3\xd4\xd6\xdd\xde\xdf\xf1\xf4\xf5\xf6\xf7\xf8\xfa\xfb\xfc\xfd\xfe"),
    (28, b"\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x0f\x10\x11\x12\x13\x14\x15\x17\x18\x19\
           \x1a\x1b\x1c\x1d\x1e\x1f\x7f\xdc\xf9"),
    (30, b"\n\r\x16"),
];

/// Returns each code length with its first code and its bytes.
fn lengths() -> impl Iterator<Item = (u32, u32, &'static [u8])> {
    let mut end = (0, 0);
    CODES.iter().map(move |&(length, bytes)| {
        let first = end.1 << (length - end.0);
        end = (length, first + bytes.len() as u32);
        (length, first, bytes)
    })
}

/// Returns the code of `byte`, and its length in bits.
pub fn code(byte: u8) -> (u32, u32) {
    let found = lengths().find_map(|(length, first, bytes)| {
        let index = bytes.iter().position(|&other| other == byte)?;
        Some((first + index as u32, length))
    });
    found.expect("every byte has a code")
}

/// Decodes a text. `None`: the code is invalid.
pub fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    let mut bits = coded.iter().flat_map(|byte| (0..8).rev().map(move |bit| u32::from(byte >> bit & 1)));
    let mut text = Vec::new();
    'text: loop {
        let mut code = 0;
        let mut code_bits = 0;
        for (length, first, bytes) in lengths() {
            while code_bits < length {
                let Some(bit) = bits.next() else {
                    // The last byte is padded with ones.
                    return (code_bits < 8 && code + 1 == 1 << code_bits).then_some(text);
                };
                (code, code_bits) = (code << 1 | bit, code_bits + 1);
            }
            if let Some(&byte) = bytes.get((code - first) as usize) {
                text.push(byte);
                continue 'text;
            }
        }
        return None;
    }
}

pub fn encode(text: &[u8]) -> Vec<u8> {
    let mut coded = Vec::new();
    let mut pending = 0_u64;
    let mut pending_bits = 0;
    for &byte in text {
        let (code, length) = code(byte);
        (pending, pending_bits) = (pending << length | u64::from(code), pending_bits + length);
        while pending_bits >= 8 {
            pending_bits -= 8;
            coded.push((pending >> pending_bits) as u8);
        }
    }
    if pending_bits > 0 {
        let free_bits = 8 - pending_bits;
        coded.push((pending << free_bits) as u8 | ((1 << free_bits) - 1));
    }
    coded
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Source: RFC 7541, appendices C.4 and C.6.
    #[test]
    fn examples_of_the_standard_are_encoded_and_decoded() {
        let examples: [(&str, &[u8]); 5] = [
            ("www.example.com", &[0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff]),
            ("no-cache", &[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf]),
            ("custom-value", &[0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xb8, 0xe8, 0xb4, 0xbf]),
            ("302", &[0x64, 0x02]),
            (
                "Mon, 21 Oct 2013 20:13:21 GMT",
                &[
                    0xd0, 0x7a, 0xbe, 0x94, 0x10, 0x54, 0xd4, 0x44, 0xa8, 0x20, 0x05, 0x95, 0x04, 0x0b, 0x81,
                    0x66, 0xe0, 0x82, 0xa6, 0x2d, 0x1b, 0xff,
                ],
            ),
        ];
        for (text, coded) in examples {
            assert_eq!(encode(text.as_bytes()), coded, "{text}");
            assert_eq!(decode(coded).as_deref(), Some(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn every_byte_is_encoded_and_decoded() {
        for byte in 0..=u8::MAX {
            for text in [vec![byte], vec![byte, b'a', byte]] {
                assert_eq!(decode(&encode(&text)), Some(text));
            }
        }
    }

    /// Covers the end-of-string code, eight bits of padding, and padding with zeros.
    #[test]
    fn invalid_codes_are_refused() {
        for coded in [&[0xff, 0xff, 0xff, 0xff][..], &[0x64, 0x02, 0xff], &[0x60]] {
            assert_eq!(decode(coded), None, "{coded:x?}");
        }
    }
}
