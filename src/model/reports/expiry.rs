//! Certificates and tokens whose time is nearly over.

use crate::moment::WallTime;

/// Something that expires, as people know it, and when.
pub type Expiry = (String, WallTime);

/// The host names that the certificate files of a node cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileCertificates {
    /// The names whose certificates expire first.
    pub names: Vec<FileCertificate>,
    /// Whether there are further names.
    pub is_partial: bool,
}

/// The certificate file that a node serves for one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileCertificate {
    /// A host name, or a wildcard such as `*.example.com`.
    pub name: String,
    /// When it expires.
    pub ends: WallTime,
    /// Whether it should have been renewed.
    pub is_ending: bool,
}

/// Whether so much of its time is over that it should have been renewed: less than two weeks are left,
/// and less than a quarter.
pub fn is_ending(begins: WallTime, ends: WallTime, now: WallTime) -> bool {
    let left = ends.0.saturating_sub(now.0);
    left < TWO_WEEKS_MS && left < ends.0.saturating_sub(begins.0) / 4
}

const TWO_WEEKS_MS: u64 = 14 * 86_400_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_lives_for_a_short_time_is_not_always_about_to_end() {
        const DAY: u64 = 86_400_000;
        let ending = |life: u64, left: u64| {
            is_ending(WallTime(0), WallTime(life * DAY), WallTime((life - left) * DAY))
        };
        assert!(!ending(90, 30) && !ending(90, 15) && ending(90, 13), "a usual certificate");
        assert!(!ending(6, 2) && ending(6, 1), "one of some days");
        assert!(!ending(365, 20) && ending(365, 13));
        assert!(ending(1, 0));
    }
}
