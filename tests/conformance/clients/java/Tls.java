import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import java.io.File;
import java.util.concurrent.TimeUnit;

/** Writes and reads a key over mutual TLS: Tls.java HOST:PORT CA CERTIFICATE KEY */
public final class Tls {
    public static void main(String[] args) throws Exception {
        ByteSequence key = ByteSequence.from("java", UTF_8);
        ByteSequence value = ByteSequence.from("tls", UTF_8);
        try (Client client = Client.builder()
                .endpoints("https://" + args[0])
                .sslContext(tls -> tls.trustManager(new File(args[1])).keyManager(new File(args[2]), new File(args[3])))
                .build()) {
            client.getKVClient().put(key, value).get(60, TimeUnit.SECONDS);
            ByteSequence read = client.getKVClient().get(key).get(60, TimeUnit.SECONDS).getKvs().get(0).getValue();
            if (!read.equals(value)) {
                throw new IllegalStateException("read " + read);
            }
        }
    }
}
