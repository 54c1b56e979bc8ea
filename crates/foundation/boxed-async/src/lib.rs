//! Provides `#[boxed_async]`, which makes a trait with `async` methods usable as a trait object.
//!
//! The attribute goes on the trait and on each of its implementations, and rewrites each `async` method:
//!
//! ```text
//! async fn get(&self, key: &[u8]) -> Value { … }
//! fn get<'call>(&'call self, key: &'call [u8]) -> Pin<Box<dyn Future<Output = Value> + Send + 'call>> {
//!     Box::pin(async move { … })
//! }
//! ```
//!
//! The `async-trait` library does the same, but gives each reference its own lifetime and relates the
//! lifetimes in a `where` clause. The compiler shares no proofs of `Send` between functions that have such a
//! clause, so each method proves `Send` again for every type that it can reach. In the crates that execute
//! statements, those proofs took three quarters of the type check. One lifetime needs no `where` clause.

use proc_macro::TokenStream;
use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, FnArg, ImplItem, Item, Pat, ReturnType, Signature, TraitItem, Type, parse_quote};

#[proc_macro_attribute]
pub fn boxed_async(_arguments: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = syn::parse_macro_input!(item as Item);
    match &mut item {
        Item::Trait(definition) => {
            for member in &mut definition.items {
                if let TraitItem::Fn(method) = member {
                    rewrite(&mut method.sig, method.default.as_mut());
                }
            }
        }
        Item::Impl(implementation) => {
            for member in &mut implementation.items {
                if let ImplItem::Fn(method) = member {
                    rewrite(&mut method.sig, Some(&mut method.block));
                }
            }
        }
        other => {
            let error = syn::Error::new_spanned(other, "expected a trait or an implementation of a trait");
            return error.into_compile_error().into();
        }
    }
    item.into_token_stream().into()
}

fn rewrite(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    NameElidedLifetimes.visit_signature_mut(signature);
    signature.generics.params.insert(0, parse_quote!('call));
    let output: Type = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    signature.output = parse_quote! {
        -> ::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + Send + 'call>>
    };
    let Some(body) = body else { return };

    // As in an `async fn`, the future owns each argument whole, even if the body uses only a part of it.
    let owned = signature.inputs.iter().filter_map(|input| match input {
        FnArg::Receiver(receiver) if !matches!(receiver.kind, syn::ReceiverKind::Reference(..)) => {
            Some(receiver.self_token.into())
        }
        FnArg::Typed(argument) => match (&*argument.pat, &*argument.ty) {
            (_, Type::Reference(_)) => None,
            (Pat::Ident(name), _) => Some(name.ident.clone()),
            _ => None,
        },
        FnArg::Receiver(_) => None,
    });
    let statements = std::mem::take(&mut body.stmts);
    // The unreachable `return` declares the block's type, so that the body's results are coerced to it.
    body.stmts = parse_quote! {
        ::std::boxed::Box::pin(async move {
            #(let _ = &#owned;)*
            if let ::std::option::Option::Some(never) = ::std::option::Option::None::<#output> {
                return never;
            }
            #(#statements)*
        })
    };
}

/// Gives the name `'call` to the outermost elided lifetimes of a signature. Those behind a reference stay
/// elided, because the reference already implies that they outlive the call.
struct NameElidedLifetimes;

impl VisitMut for NameElidedLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut syn::Receiver) {
        if let syn::ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert(parse_quote!('call));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut syn::TypeReference) {
        reference.lifetime.get_or_insert(parse_quote!('call));
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut syn::Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('call);
        }
    }

    // The elided lifetimes in `Fn(&T)` belong to that closure's own calls.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut syn::ParenthesizedGenericArguments) {}
}
