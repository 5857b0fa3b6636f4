import eu.europa.esig.dss.enumerations.ASiCContainerType;
import eu.europa.esig.dss.enumerations.Indication;
import eu.europa.esig.dss.jaxb.object.Message;
import eu.europa.esig.dss.model.FileDocument;
import eu.europa.esig.dss.simplereport.SimpleReport;
import eu.europa.esig.dss.spi.DSSUtils;
import eu.europa.esig.dss.spi.validation.CertificateVerifier;
import eu.europa.esig.dss.spi.validation.CommonCertificateVerifier;
import eu.europa.esig.dss.spi.x509.CommonTrustedCertificateSource;
import eu.europa.esig.dss.validation.SignedDocumentValidator;
import java.io.File;
import java.util.List;

/**
 * Validates an ASiC-E container with unmodified DSS under its default policy.
 *
 * <p>The first line of output has the indication and the signature's format. The exit code is 0 for TOTAL_PASSED, 1 for
 * any other result, and 2 for a usage error.
 */
public final class Validate {
    public static void main(String[] arguments) {
        if (arguments.length != 2) {
            System.err.println("usage: dss ROOT.pem FILE.asice");
            System.exit(2);
        }
        SimpleReport report;
        try {
            var validator = SignedDocumentValidator.fromDocument(new FileDocument(arguments[1]));
            validator.setCertificateVerifier(offlineVerifier(new File(arguments[0])));
            report = validator.validateDocument().getSimpleReport();
        } catch (RuntimeException error) {
            System.exit(noResult(error.toString()));
            return;
        }
        System.exit(print(report));
    }

    /** Returns a verifier that has no source for certificates, revocation lists or OCSP besides the container. */
    private static CertificateVerifier offlineVerifier(File root) {
        var trusted = new CommonTrustedCertificateSource();
        trusted.addCertificate(DSSUtils.loadCertificate(root));
        var verifier = new CommonCertificateVerifier();
        verifier.setTrustedCertSources(trusted);
        verifier.setAIASource(null);
        verifier.setCrlSource(null);
        verifier.setOcspSource(null);
        return verifier;
    }

    /** Prints the report, and returns the exit code. */
    private static int print(SimpleReport report) {
        if (report.getContainerType() != ASiCContainerType.ASiC_E) {
            return noResult("expected an ASiC-E container, found " + report.getContainerType());
        }
        if (report.getSignaturesCount() != 1) {
            return noResult("expected one signature, found " + report.getSignaturesCount());
        }
        String signature = report.getFirstSignatureId();
        Indication indication = report.getIndication(signature);
        System.out.println(indication + " " + report.getSignatureFormat(signature));
        if (report.getSubIndication(signature) != null) {
            System.out.println("reason: " + report.getSubIndication(signature));
        }
        print("", report, signature);
        // A bad timestamp does not fail the signature, so its own result is shown.
        for (var timestamp : report.getSignatureTimestamps(signature)) {
            System.out.println("timestamp: " + timestamp.getIndication());
            print("timestamp ", report, timestamp.getId());
        }
        return indication == Indication.TOTAL_PASSED ? 0 : 1;
    }

    private static void print(String prefix, SimpleReport report, String token) {
        print(prefix + "error", report.getAdESValidationErrors(token));
        print(prefix + "warning", report.getAdESValidationWarnings(token));
    }

    private static void print(String label, List<Message> messages) {
        for (Message message : messages) {
            System.out.println(label + ": " + message.getValue());
        }
    }

    /** Reports a file that DSS gives no indication for, and returns the exit code. */
    private static int noResult(String reason) {
        System.out.println("NO_RESULT NONE");
        System.out.println("error: " + reason);
        return 1;
    }
}
