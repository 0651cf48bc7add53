//! The Huffman code of field values (RFC 7541, appendix B), which QPACK uses, too.
//!
//! The code is canonical: codes of one length are consecutive, in the order of their symbols. The
//! lengths therefore define the code, and the decoding tables are built from them at compile time.

/// Returns the number of bytes that `text` takes when it is Huffman-coded.
pub(crate) fn coded_length(text: &[u8]) -> usize {
    let bits: usize = text.iter().map(|byte| usize::from(LENGTHS[usize::from(*byte)])).sum();
    bits.div_ceil(8)
}

/// Decodes a Huffman-coded string. Returns `None` if the coding is invalid.
pub(super) fn decode(coded: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::with_capacity(coded.len() * 8 / 5 + 1);
    // The highest `count` bits of `bits` are waiting to be decoded.
    let mut bits = 0_u64;
    let mut count = 0;
    let mut coded = coded.iter();

    loop {
        // Refill the bit buffer.
        while count <= 56
            && let Some(byte) = coded.next()
        {
            bits |= u64::from(*byte) << (56 - count);
            count += 8;
        }

        // The string ends with a padding of fewer than eight 1 bits.
        if count < 8 && bits | u64::MAX >> count == u64::MAX {
            return Some(text);
        }

        // Decode one symbol.
        let (symbol, length) = match CODE.short[(bits >> 56) as usize] {
            (_, 0) => CODE.long(bits)?,
            short => short,
        };
        if u32::from(length) > count {
            return None;
        }

        text.push(symbol);
        bits <<= length;
        count -= u32::from(length);
    }
}

/// The tables for decoding.
struct Code {
    /// For each byte, the symbol whose code begins the byte, and that code's length. The length is
    /// 0 if the code is longer than a byte.
    short: [(u8, u8); 256],
    /// Symbols in the order of their codes.
    symbols: [u16; SYMBOLS],
    /// For each code length: the first code, the number of codes, and the offset of the first
    /// code's symbol in `symbols`.
    lengths: [(u32, u32, usize); MAX_CODE_BITS + 1],
}

static CODE: Code = Code::new();

impl Code {
    const fn new() -> Code {
        let mut made = Code {
            short: [(0, 0); 256],
            symbols: [0; SYMBOLS],
            lengths: [(0, 0, 0); MAX_CODE_BITS + 1],
        };
        let mut length = 1;
        let mut code = 0_u32;
        let mut offset = 0;

        while length <= MAX_CODE_BITS {
            code <<= 1;
            let first = code;
            let begins = offset;

            // Assign consecutive codes to the symbols of this length.
            let mut symbol = 0;
            while symbol < SYMBOLS {
                if LENGTHS[symbol] as usize == length {
                    made.symbols[offset] = symbol as u16;

                    // Map every byte that begins with a short code to its symbol.
                    if length <= 8 {
                        let mut byte = (code << (8 - length)) as usize;
                        while byte < ((code + 1) << (8 - length)) as usize {
                            made.short[byte] = (symbol as u8, length as u8);
                            byte += 1;
                        }
                    }
                    code += 1;
                    offset += 1;
                }
                symbol += 1;
            }

            made.lengths[length] = (first, code - first, begins);
            length += 1;
        }

        made
    }

    /// Decodes a code that is longer than a byte into its symbol and length. Returns `None` for the
    /// end-of-string symbol, which no string may contain.
    fn long(&self, bits: u64) -> Option<(u8, u8)> {
        let found = (9..=MAX_CODE_BITS).find_map(|length| {
            let (first, count, begins) = self.lengths[length];
            let offset = ((bits >> (64 - length)) as u32).checked_sub(first)?;
            (offset < count).then(|| (self.symbols[begins + offset as usize], length as u8))
        });
        let (symbol, length) = found?;
        Some((u8::try_from(symbol).ok()?, length))
    }
}

const SYMBOLS: usize = 257;
pub(crate) const MAX_CODE_BITS: usize = 30;
/// The length of each symbol's code, in bits. The last symbol is end-of-string (EOS).
#[rustfmt::skip]
const LENGTHS: [u8; SYMBOLS] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5,
    6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23,
    23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20,
    22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22,
    22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26,
    27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25,
    25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huffman_decodes_rfc_examples() {
        // RFC 7541, appendix C.4 and C.6.
        let cases: [(&str, &[u8]); 4] = [
            ("www.example.com", b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"),
            ("no-cache", b"\xa8\xeb\x10\x64\x9c\xbf"),
            ("302", b"\x64\x02"),
            ("", b""),
        ];
        for (text, coded) in cases {
            assert_eq!(decode(coded).as_deref(), Some(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn huffman_decodes_long_codes_and_rejects_bad_padding() {
        // `\n` has 30 bits: 0x3ffffffc.
        assert_eq!(decode(b"\xff\xff\xff\xf3").as_deref(), Some(&b"\n"[..]));
        assert_eq!(decode(b"\xff"), None, "a whole byte of padding");
        assert_eq!(decode(b"\xff\xff\xff\xff"), None, "the end of a text within it");
        assert_eq!(decode(b"\x1f").as_deref(), Some(&b"a"[..]));
        assert_eq!(decode(b"\x18"), None, "padding of zeros");
    }
}
