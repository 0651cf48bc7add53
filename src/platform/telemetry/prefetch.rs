//! Prefetches memory before its use. Waiting for one cache line that is not in a near cache takes
//! about a hundredth of the time of a request.
//!
//! Only a hint to the processor, and no effect where that is not x86.

/// Prefetches the cache line in which this value begins.
#[inline(always)]
pub fn prefetch<T>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    safe_arch::prefetch_t0(value);
    #[cfg(not(target_arch = "x86_64"))]
    let _ = value;
}
