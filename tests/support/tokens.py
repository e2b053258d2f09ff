"""Tokens for OAUTHBEARER, as an identity provider signs them."""

import jwt


def signed_token(claims, private_key, *, algorithm="ES256", kid="one"):
    """A JWT with these claims. With `kid=None`, its header names no key."""
    described = jwt.get_algorithm_by_name(algorithm).to_jwk(private_key, as_dict=True)
    return jwt.encode(claims, jwt.PyJWK(described, algorithm), algorithm, {} if kid is None else {"kid": kid})
