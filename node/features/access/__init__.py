"""Access control: who may call the API, and what steps may use.

Read `tokens/` first.

tokens/             API tokens and tenant quotas
sso/                login through an OpenID Connect issuer
sessions/           console sessions, and revocation of JWTs
policies/           Cedar policies and temporary grants
reviews/            access reviews
egress_log/         the hosts and resources that steps used or were denied
workload_identity/  SPIFFE tokens and certificates for steps
"""
