//! [`macro@dyn_async`]: async methods in traits that are used as trait objects.
//!
//! The library `async-trait` does the same, but gives each method a `where` clause about its lifetimes. Under such a
//! clause the compiler does not cache its proofs that a type is `Send` or `Sync`, and repeats them for every field of
//! everything that the method touches. That took a third of the time to compile the data path and the agent
//! (docs/decisions/0035-crate-boundaries.md). This macro uses a single lifetime, which needs no clause.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, FnArg, ImplItem, Item, Lifetime, ParenthesizedGenericArguments, Receiver, ReceiverKind, ReturnType,
    Signature, TraitItem, TypeFnPtr, TypeReference, parse_macro_input, parse_quote,
};

/// Makes each `async fn` of a trait, or of an implementation of that trait, return a boxed future that is `Send`.
///
/// The future owns all arguments. All lifetimes that the signature leaves out become one, so a result that borrows from
/// one argument also keeps the others borrowed.
#[proc_macro_attribute]
pub fn dyn_async(_options: TokenStream, item: TokenStream) -> TokenStream {
    let mut item = parse_macro_input!(item as Item);
    match &mut item {
        Item::Trait(definition) => {
            for member in &mut definition.items {
                if let TraitItem::Fn(method) = member {
                    box_method(&mut method.sig, method.default.as_mut());
                }
            }
        }
        Item::Impl(implementation) => {
            for member in &mut implementation.items {
                if let ImplItem::Fn(method) = member {
                    box_method(&mut method.sig, Some(&mut method.block));
                }
            }
        }
        other => return syn::Error::new_spanned(other, "expected a trait or an impl").into_compile_error().into(),
    }
    quote!(#item).into()
}

/// Rewrites an `async fn` into a plain one that returns a boxed future, and wraps its body, if any, in that future.
/// Other methods are left unchanged.
fn box_method(signature: &mut Signature, body: Option<&mut Block>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    // Name every elided lifetime `'call`. The future borrows for that lifetime, or is `'static` if none was elided.
    let mut elided = Elided { lifetime: parse_quote!('call), is_used: false };
    elided.visit_signature_mut(signature);
    let lifetime = if elided.is_used {
        let lifetime = elided.lifetime;
        signature.generics.params.insert(0, parse_quote!(#lifetime));
        lifetime
    } else {
        parse_quote!('static)
    };
    let output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => output.clone(),
    };
    signature.output = parse_quote! {
        -> ::core::pin::Pin<::std::boxed::Box<
            dyn ::core::future::Future<Output = #output> + ::core::marker::Send + #lifetime
        >>
    };
    let Some(body) = body else { return };
    let bindings = move_arguments(signature);
    let statements = &body.stmts;
    body.stmts = parse_quote! {
        ::std::boxed::Box::pin(async move {
            // An async block cannot declare its return type, so this `return`, which never runs, declares it.
            if let ::core::option::Option::Some(output) = ::core::option::Option::None::<#output> {
                return output;
            }
            #(#bindings)*
            #(#statements)*
        })
    };
}

/// Gives the arguments plain names, and returns the statements that bind their patterns inside the future. Without
/// these, an argument that the body does not use, such as a guard, would be dropped before the future has run.
fn move_arguments(signature: &mut Signature) -> Vec<syn::Stmt> {
    let mut bindings = Vec::new();
    for (index, argument) in signature.inputs.iter_mut().enumerate() {
        match argument {
            FnArg::Receiver(Receiver { self_token, .. }) => bindings.push(parse_quote!(let _ = &#self_token;)),
            FnArg::Typed(argument) => {
                let name = format_ident!("__argument_{index}");
                let pattern = std::mem::replace(&mut argument.pat, parse_quote!(#name));
                bindings.push(parse_quote!(let _ = &#name;));
                bindings.push(parse_quote!(let #pattern = #name;));
            }
        }
    }
    bindings
}

/// A visitor that fills in one named lifetime wherever a signature elides one.
struct Elided {
    lifetime: Lifetime,
    is_used: bool,
}

impl Elided {
    /// Returns the lifetime, and notes that the signature must declare it.
    fn take(&mut self) -> Lifetime {
        self.is_used = true;
        self.lifetime.clone()
    }
}

impl VisitMut for Elided {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime @ None, _) = &mut receiver.kind {
            *lifetime = Some(self.take());
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        if reference.lifetime.is_none() {
            reference.lifetime = Some(self.take());
        }
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.take();
        }
    }

    // Skip `Fn(&T)` and `fn(&T)`: their elided lifetimes belong to each call of that function, not to the method.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {}

    fn visit_type_fn_ptr_mut(&mut self, _: &mut TypeFnPtr) {}
}
