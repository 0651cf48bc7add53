//! Enums with a fixed string for each variant, which is used on the wire, in documents and in
//! metrics.

/// A type whose values each have a fixed string. [`words!`](crate::words!) implements it.
pub trait Words: Copy + PartialEq {
    /// The string for this value.
    fn as_str(self) -> &'static str;

    /// Returns the value whose string is `word`.
    fn parse(word: &str) -> Option<Self>;
}

/// Defines enums whose variants are written `Variant = "word"`, and generates `ALL`, `as_str` and
/// `parse` for them.
#[macro_export]
macro_rules! words {
    ($($(#[$about:meta])* $access:vis enum $name:ident {
        $($(#[$doc:meta])* $value:ident = $word:literal,)+
    })+) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $access enum $name { $($(#[$doc])* $value,)+ }

        impl $name {
            /// All variants, in the order of declaration.
            $access const ALL: [$name; [$($word),+].len()] = [$($name::$value),+];

            /// The string for this variant.
            $access fn as_str(self) -> &'static str {
                match self { $($name::$value => $word),+ }
            }

            /// Returns the variant whose string is `word`.
            $access fn parse(word: &str) -> Option<$name> {
                $name::ALL.into_iter().find(|one| one.as_str() == word)
            }
        }

        impl $crate::words::Words for $name {
            fn as_str(self) -> &'static str {
                $name::as_str(self)
            }

            fn parse(word: &str) -> Option<$name> {
                $name::parse(word)
            }
        }
    )+};
}
