//! QUIC's variable-length integers, whose first two bits encode their length (RFC 9000, section
//! 16).

use bytes::BufMut;

/// Reads an integer from the front of `bytes`. Returns `None` and consumes nothing if it is
/// incomplete.
pub(crate) fn read(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.first()?;
    let (number, rest) = bytes.split_at_checked(1 << (first >> 6))?;
    *bytes = rest;
    let rest = &number[1..];
    Some(rest.iter().fold(u64::from(first & 0x3f), |value, byte| value << 8 | u64::from(*byte)))
}

/// Writes an integer below 2^62.
pub(crate) fn write(value: u64, out: &mut impl BufMut) {
    match value {
        0..0x40 => out.put_u8(value as u8),
        0x40..0x4000 => out.put_u16(value as u16 | 0x4000),
        0x4000..0x4000_0000 => out.put_u32(value as u32 | 0x8000_0000),
        _ => out.put_u64(value | 0xc000_0000_0000_0000),
    }
}

/// Encodes an integer below 2^30 in exactly four bytes.
pub(super) fn of_four_bytes(value: u32) -> [u8; 4] {
    (value | 0x8000_0000).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_of_every_length_round_trip() {
        let values = [0, 63, 64, 16_383, 16_384, (1 << 30) - 1, 1 << 30, (1 << 62) - 1];
        for value in values {
            let mut written = Vec::new();
            write(value, &mut written);
            let mut unread = &written[..];
            assert_eq!((read(&mut unread), unread.len()), (Some(value), 0));
            let mut cut = &written[..written.len() - 1];
            assert_eq!((read(&mut cut), cut.len()), (None, written.len() - 1));
        }
        assert_eq!(read(&mut &of_four_bytes(7)[..]), Some(7));
    }
}
