//! Enums whose values have a word each: on the wire, in documents and in metrics.

/// Defines such enums, with the word of each value beside it.
#[macro_export]
macro_rules! words {
    ($($(#[$about:meta])* $access:vis enum $name:ident {
        $($(#[$doc:meta])* $value:ident = $word:literal,)+
    })+) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        $access enum $name { $($(#[$doc])* $value,)+ }

        impl $name {
            /// All of them, in their order.
            $access const ALL: [$name; [$($word),+].len()] = [$($name::$value),+];

            /// Its word.
            $access fn as_str(self) -> &'static str {
                match self { $($name::$value => $word),+ }
            }

            /// The one with this word.
            $access fn parse(word: &str) -> Option<$name> {
                $name::ALL.into_iter().find(|one| one.as_str() == word)
            }
        }
    )+};
}
