//! Prefetches memory before it is used. A single miss in the CPU's inner caches costs about 1 % of
//! a request's time.
//!
//! A prefetch is only a hint to the processor, and does nothing on architectures other than x86-64.

/// Prefetches the cache line in which this value begins.
#[inline(always)]
pub fn prefetch<T>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    safe_arch::prefetch_t0(value);
    #[cfg(not(target_arch = "x86_64"))]
    let _ = value;
}
