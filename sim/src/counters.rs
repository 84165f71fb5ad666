//! Structs of counters, which are added up over many runs.

/// Defines a struct of counters that can be added up.
#[macro_export]
macro_rules! counts {
    ($(#[$about:meta])* $type:ident { $($(#[$doc:meta])* $name:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $type { $($(#[$doc])* pub $name: u64,)* }

        impl $type {
            pub fn add(&mut self, other: &$type) {
                $(self.$name += other.$name;)*
            }
        }
    };
}
