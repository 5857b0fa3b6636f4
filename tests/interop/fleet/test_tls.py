"""A storage with a private authority. It needs CMTP_MINIO."""

from authority import PrivateAuthority
from test_archive import Single


class Authority(Single):
    IS_DIRECT = True

    def test_only_the_storages_own_authority_is_trusted(self):
        self.start()
        self.node.call(self.ada, b"kept")
        self.node.wait_for_archive()
        self.assertEqual(self.texts("kept"), 1)
        other = PrivateAuthority(self.folder / "other", "127.0.0.1", "Other authority")
        self.assertIn("set SSL_CERT_FILE", self.audit(code=3, environment={"SSL_CERT_FILE": str(other.root)}).stderr)
