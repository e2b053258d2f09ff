"""The options of each cloud provider for a server of the test. With them, obstore searches for no credentials."""

import json

PROVIDERS = ("s3", "gcs", "azure")


def provider(name, endpoint):
    """Returns the URL of a bucket, and its options."""
    account = json.dumps({"disable_oauth": True, "client_email": "", "private_key": "", "private_key_id": ""})
    return {
        "s3": ("s3://records", {"endpoint": endpoint, "region": "r", "access_key_id": "a", "secret_access_key": "b"}),
        "gcs": ("gs://records", {"base_url": endpoint, "service_account_key": account}),
        "azure": ("az://records", {"endpoint": endpoint, "account_name": "a", "account_key": "a2V5"}),
    }[name]


def provider_settings(name, endpoint):
    url, options = provider(name, endpoint)
    settings = {f"rsm.config.{option}": text for option, text in {"url": url, **options}.items()}
    return {"remote.log.storage.system.enable": "true", **settings}
