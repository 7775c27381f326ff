//! The macros that expand the request table. See `request.rs` for the syntax of a row.

/// Generates the wire enums and the request types.
macro_rules! requests {
    ($(
        $(#[$doc:meta])*
        $access:ident $name:ident
        $({ $($(#[$field_doc:meta])* $field:ident: $field_type:ty),* $(,)? })?
        $(($inner:ident: $inner_type:ty))?
        $([$shard:expr])?
        $(-> $variant:ident $(($reply:ty))? $({ $($parts:tt)* })? $(| $failure:ident)?)?
        $(as $other:ident)?;
    )*) => {
        /// The wire representation of a request.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Request {$(
            $(#[$doc])*
            $name $({ $($(#[$field_doc])* $field: $field_type),* })? $(($inner_type))?,
        )*}

        /// The wire representation of a reply.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Response {
            /// The request failed.
            Error(ErrorReply),
            $($(
                #[doc = concat!("The reply to [`Request::", stringify!($name), "`].")]
                $variant $(($reply))? $({ $($parts)* })?,
            )?)*
        }

        /// A received request, paired with a function that accepts only its reply type.
        #[derive(Debug)]
        pub enum Incoming {
            $($name($name, fn(<$name as TypedRequest>::Reply) -> Response),)*
        }

        impl From<Request> for Incoming {
            fn from(request: Request) -> Incoming {
                match request {$(
                    Request::$name $({ $($field),* })? $(($inner))? => Incoming::$name(
                        request_type!(@value $name $({ $($field),* })? $(($inner))?),
                        <$name as TypedRequest>::response,
                    ),
                )*}
            }
        }

        impl Request {
            /// Returns true if the request modifies data or configuration.
            pub fn is_mutation(&self) -> bool {
                match self {
                    $(Request::$name { .. } => is_write!($access),)*
                }
            }

            /// Returns the shard that the request targets, if any.
            #[allow(unused_variables, reason = "each arm binds all fields")]
            pub fn shard(&self) -> Option<ShardId> {
                match self {$(
                    Request::$name $({ $($field),* })? $(($inner))? => {
                        target_shard!($([$shard])? $($($field $field)*)?)
                    }
                )*}
            }
        }

        $(
            request_type! {
                $(#[$doc])*
                $name $({ $($(#[$field_doc])* pub $field: $field_type),* })? $(($inner_type))?
            }

            impl From<$name> for Request {
                fn from(request: $name) -> Request {
                    let request_type!(@value $name $({ $($field),* })? $(($inner))?) = request;
                    Request::$name $({ $($field),* })? $(($inner))?
                }
            }

            impl TypedRequest for $name {
                $(reply_type!($variant $(($reply))? $({ $($parts)* })? $(| $failure)?);)?
                $(reply_type!(@like $other);)?
            }
        )*
    };
}

/// Interprets the first word of a row.
macro_rules! is_write {
    (read) => {
        false
    };
    (write) => {
        true
    };
}

/// Declares a request type. The `@value` form constructs or destructures a value of that type.
macro_rules! request_type {
    (@value $name:ident ($inner:ident)) => { $inner };
    (@value $($value:tt)*) => { $($value)* };
    ($(#[$doc:meta])* $name:ident ($inner:ty)) => { $(#[$doc])* pub type $name = $inner; };
    ($(#[$doc:meta])* $name:ident) => { request_type!($(#[$doc])* $name;); };
    ($(#[$doc:meta])* $name:ident $body:tt) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name $body
    };
}

/// Generates the items of a `TypedRequest` implementation.
macro_rules! reply_type {
    ($variant:ident) => { reply_type!(@items (), (), [$variant]); };
    ($variant:ident ($type:ty) $($failure:tt)*) => {
        reply_type!(@items $type, value, [$variant(value)] $($failure)*);
    };
    ($variant:ident { $part:ident: $type:ty }) => {
        reply_type!(@items $type, $part, [$variant { $part }]);
    };
    ($variant:ident { $($part:ident: $type:ty),* } $($failure:tt)*) => {
        reply_type!(@items ($($type),*), ($($part),*), [$variant { $($part),* }] $($failure)*);
    };
    (@items $type:ty, $value:tt, [$($wire:tt)*]) => {
        type Reply = $type;
        fn response($value: Self::Reply) -> Response {
            Response::$($wire)*
        }
        fn reply(response: Response) -> Option<Self::Reply> {
            if let Response::$($wire)* = response { Some($value) } else { None }
        }
    };
    (@items $type:ty, $value:tt, [$($wire:tt)*] | $failure:ident) => {
        type Reply = Validated<$type>;
        fn response(reply: Self::Reply) -> Response {
            match reply {
                Ok($value) => Response::$($wire)*,
                Err(outcome) => Response::$failure(outcome),
            }
        }
        fn reply(response: Response) -> Option<Self::Reply> {
            match response {
                Response::$($wire)* => Some(Ok($value)),
                Response::$failure(outcome) => Some(Err(outcome)),
                _ => None,
            }
        }
    };
    (@like $other:ident) => {
        type Reply = <$other as TypedRequest>::Reply;
        fn response(reply: Self::Reply) -> Response {
            $other::response(reply)
        }
        fn reply(response: Response) -> Option<Self::Reply> {
            $other::reply(response)
        }
    };
}

/// Finds a request's shard. Each field is passed twice: once to match its name, and once to use its
/// value.
macro_rules! target_shard {
    () => { None };
    ([$shard:expr] $($fields:tt)*) => { Some($shard) };
    (shard $value:ident $($fields:tt)*) => { Some(*$value) };
    ($name:ident $value:ident $($fields:tt)*) => { target_shard!($($fields)*) };
}

pub(crate) use {is_write, reply_type, request_type, requests, target_shard};
