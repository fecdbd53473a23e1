//! Where each framework keeps the user, and how it treats its keys.

mod better_auth;
mod detect;
mod envelope;
mod guard;
mod openid;
mod passport;
mod path;
mod php;
mod user_id;
mod warden;

use detect::Framework;
use user_id::user_id;

use crate::fields::Fields;
use crate::formats::Format;
use crate::{Inspected, Writer};

/// Finds the user and the writer. `paths` names the fields of the application itself. A path starts
/// at the top of the value, or where the framework keeps the data of the application.
pub(crate) fn inspect(format: Format, mut fields: Fields, paths: &[String]) -> Inspected {
    let outer_user = path::user(&fields, paths);
    let framework = enter_session(format, &mut fields);
    Inspected {
        writer: writer(framework, format),
        user: outer_user
            .or_else(|| path::user(&fields, paths))
            .or_else(|| login(framework, &fields)),
    }
}

/// Continues where the data of the application is, and returns the framework.
fn enter_session(format: Format, fields: &mut Fields) -> Framework {
    let framework = match envelope::open(format, fields) {
        None => Framework::detect(format, fields),
        Some(envelope::ADONIS) => Framework::Adonis,
        // Keyv is a store for other frameworks of Node.
        Some(envelope::KEYV) => match Framework::detect(format, fields) {
            it @ (Framework::BetterAuth | Framework::ExpressOpenId | Framework::Node) => it,
            _ => Framework::Other,
        },
        Some(_) => Framework::Other,
    };
    match framework {
        Framework::ExpressOpenId => fields.enter("data"),
        Framework::Symfony => fields.enter("_sf2_attributes"),
        _ => None,
    };
    framework
}

fn writer(framework: Framework, format: Format) -> Writer {
    use Framework::*;
    match framework {
        Laravel | Php | Symfony | Yii => Writer::ReadsOnItsConnection,
        // Flask-Session before 0.7 writes pickles, and starts a session under an ended key.
        Flask if format == Format::Pickle => Writer::Unknown,
        Django | ExpressOpenId | Flask | Node | Rack | Scs => Writer::NewKeyIfEmpty,
        Adonis | BetterAuth | Starlette | Other => Writer::Unknown,
    }
}

/// The user according to the framework's own login.
fn login(framework: Framework, fields: &Fields) -> Option<String> {
    let field = |name| user_id(fields.get(fields.top(), name)?);
    let authlib = || openid::authlib_user(fields);
    match framework {
        Framework::Adonis => field("auth_web"),
        Framework::BetterAuth => better_auth::user(fields),
        Framework::Django => field("_auth_user_id").or_else(authlib),
        Framework::ExpressOpenId => openid::express_user(fields),
        Framework::Flask => field("_user_id").or_else(authlib),
        Framework::Laravel => php::laravel_user(fields),
        Framework::Node => passport::user(fields),
        Framework::Rack => warden::user(fields),
        // A session of Django or Flask need not have a field that tells its framework.
        Framework::Starlette | Framework::Other => authlib(),
        Framework::Symfony => php::symfony_user(fields),
        Framework::Yii => field("__id"),
        Framework::Php | Framework::Scs => None,
    }
}
